package storagetest

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// These cases check that a store reads back every field unchanged. e.granted compares the returned
// record with the request, and e.wantStored reads it again.
var encodingCases = []testCase{
	{"round-trip/every-field", func(e *env) {
		for i, req := range fullRequests() {
			rec := e.granted(req)
			e.wantStored(rec)
			for j, c := range fullCompletions() {
				one := requestFor(key(fmt.Sprintf("shot-%d-%d", i, j)), 1)
				one.Digests, one.EventTime, one.Policy, one.Record = req.Digests, req.EventTime, req.Policy, c
				e.wantStored(e.granted(one))
			}
		}
	}},
	{"round-trip/every-completion", func(e *env) {
		for i, c := range fullCompletions() {
			rec := e.granted(request(fmt.Sprint(i), 1))
			done := e.mustApply(e.transition(complete(rec, c)))
			if !done.Completion.Same(c) || done.Completion.Omitted != c.Omitted || !bytes.Equal(done.Completion.Body, c.Body) {
				e.Fatalf("completed as %s, want the completion unchanged", show(done))
			}
			e.wantStored(done)
		}
	}},
	{"round-trip/largest-results", func(e *env) {
		const n = 3
		var keys []claim.Key
		var want []claim.Record
		for i := range n {
			c := claim.Completion{Outcome: claim.Succeeded, ContentType: "application/octet-stream", Body: pseudorandomBytes(claim.ResultBytesMax, i)}.Summed()
			rec := e.granted(request(fmt.Sprint(i), 1))
			want = append(want, e.mustApply(e.transition(complete(rec, &c))))
			keys = append(keys, rec.Key)
		}
		for i, f := range e.get(keys...) {
			e.wantRecord(f.Record, want[i])
			if !bytes.Equal(f.Record.Completion.Body, pseudorandomBytes(claim.ResultBytesMax, i)) {
				e.Fatalf("body %d was read back with different bytes", i)
			}
		}
	}},
	{"round-trip/a-result-belongs-to-its-grant", func(e *env) {
		// A recreated record must not inherit the expired record's body.
		old := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("old"))))
		e.goTo(old.ExpiresAt)
		req := request("a", 2)
		recreated := e.mustApply(e.replace(swapOf(claim.BeginAnew, old, &req)))
		if recreated.Completion != nil {
			e.Fatalf("recreated as %s, want no completion", show(recreated))
		}
		e.wantStored(recreated)
		empty := claim.Completion{Outcome: claim.Rejected}.Summed()
		e.wantStored(e.mustApply(e.transition(complete(recreated, &empty))))
	}},
}

// fullRequests returns requests with boundary values in every field.
func fullRequests() []claim.Request {
	smallest := request("least", 1)
	smallest.Digests, smallest.Policy = nil, claim.Policy{Window: claim.WindowMin, Retention: claim.WindowMin, HoldMax: claim.LeaseMin}
	smallest.Lease = claim.LeaseMin

	largest := request(strings.Repeat("\U0001f363", claim.EventIDBytesMax/4), 1)
	largest.Key.Consumer = strings.Repeat("C", claim.ConsumerCharsMax)
	largest.Key.Tenant = 1<<63 - 1
	largest.Digests = nil
	for i := range claim.DigestsMax {
		largest.Digests = append(largest.Digests, claim.Digest{
			Scheme: strings.Repeat(string(rune('a'+i)), claim.SchemeCharsMax), Value: pseudorandomBytes(claim.DigestBytesMax, i),
		})
	}
	largest.Lease = claim.LeaseMax
	largest.Policy = claim.Policy{
		Hold: true, AttemptsMax: 1<<32 - 1, Window: claim.WindowMax, Retention: 2 * claim.WindowMax,
		HoldMax: 365 * 24 * time.Hour, ResultBytesMax: claim.ResultBytesMax,
	}
	largest.EventTime = claim.FromTime(Start.Add(-time.Hour)) + 1
	for i := range largest.Attempt {
		largest.Attempt[i] = 0xff
	}

	unordered := request("digests keep their order", 1)
	unordered.Digests = []claim.Digest{{Scheme: "z", Value: []byte{0}}, {Scheme: "a"}, {Scheme: "Z", Value: []byte{0, 0xff, 0}}}
	unordered.EventTime = 1
	return []claim.Request{smallest, largest, unordered}
}

// fullCompletions returns completions with boundary values in every field.
func fullCompletions() []*claim.Completion {
	empty := claim.Completion{Outcome: claim.Succeeded}.Summed()
	rejected := claim.Completion{Outcome: claim.Rejected, ContentType: strings.Repeat("t", claim.ContentTypeMax), Body: []byte{0}}.Summed()
	full := claim.Completion{Outcome: claim.Succeeded, ContentType: "application/json; charset=utf-8", Body: pseudorandomBytes(5000, 1)}
	for i := range claim.MetadataMax {
		full.Metadata = append(full.Metadata, claim.Pair{
			Name: fmt.Sprintf("name-%02d", i), Value: strings.Repeat("é", (claim.MetadataBytesMax/claim.MetadataMax-7)/2),
		})
	}
	full.Metadata[3].Value = ""
	all := []*claim.Completion{&empty, &rejected, new(full.Summed())}
	for _, why := range []claim.Omission{claim.TooLarge, claim.Shredded, claim.BatchBudget, claim.StoreFull, claim.Unreadable, claim.RanUnprotected} {
		all = append(all, full.Summed().Without(why))
	}
	return all
}
