package claim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

// scriptedRecord applies a sequence of calls to one record, as the server and a store do. Its
// String method prints the record's timeline: "number:worker:status" for an attempt, and
// "action:actor:reason" for an operator action.
type scriptedRecord struct {
	t        *testing.T
	rec      Record
	now      Time
	policy   Policy
	attempts int
}

// With hold, an expired lease puts the event in doubt instead of allowing a takeover. A lease lasts a
// minute, the record two hours, and each call takes a second.
func newScriptedRecord(t *testing.T, hold bool) *scriptedRecord {
	t.Helper()
	return &scriptedRecord{t: t, now: 1_000_000, policy: Policy{Hold: hold, Window: time.Hour, Retention: 2 * time.Hour}}
}

func (s *scriptedRecord) wait(d time.Duration) *scriptedRecord {
	s.now = s.now.Add(d)
	return s
}

func (s *scriptedRecord) apply(sw Swap) *scriptedRecord {
	s.t.Helper()
	next, ok := sw.Apply(&s.rec, s.now, 0)
	if !ok {
		s.t.Fatalf("swap %d does not apply to %v", sw.Kind, s.rec.State)
	}
	s.rec = next
	return s.wait(time.Second)
}

func (s *scriptedRecord) request(worker string) *Request {
	s.attempts++
	return &Request{
		Attempt: AttemptID{14: byte(s.attempts >> 8), 15: byte(s.attempts)}, InsertBefore: Never, Lease: time.Minute, Policy: s.policy,
		Caller: Caller{KeyID: "key", Worker: worker, TraceID: TraceID{byte(s.attempts)}},
	}
}

func (s *scriptedRecord) claim(worker string) *scriptedRecord {
	s.t.Helper()
	req := s.request(worker)
	step := Decide(&s.rec, req, s.now)
	if step.Insert {
		s.rec = Fresh(req, s.now, 0)
		return s.wait(time.Second)
	}
	return s.apply(step.Swap)
}

// claimOnOldServer grants without changing the stored history.
func (s *scriptedRecord) claimOnOldServer() *scriptedRecord {
	s.t.Helper()
	history := s.rec.History
	s.claim("unknown").rec.History = history
	return s
}

func (s *scriptedRecord) end(kind TransitionKind, outcome Outcome) *scriptedRecord {
	s.t.Helper()
	tr := Transition{Kind: kind, Attempt: s.rec.AttemptID, Fence: s.rec.Fence, Completion: &Completion{Outcome: outcome}}
	next, changed, _ := tr.Apply(&s.rec, s.now)
	if !changed {
		s.t.Fatalf("transition %d does not apply to %v", kind, s.rec.State)
	}
	s.rec = next
	return s.wait(time.Second)
}

func (s *scriptedRecord) operate(kind SwapKind, actor, reason string) *scriptedRecord {
	s.t.Helper()
	v := Verb{Kind: kind, Fence: s.rec.Fence, State: s.rec.Effective(s.now), Result: &Completion{Outcome: Succeeded}, Actor: actor, Reason: reason}
	_, sw := v.Rule(&s.rec, s.now)
	return s.apply(sw)
}

func (s *scriptedRecord) String() string {
	statuses := [...]string{"unknown", "running", "succeeded", "rejected", "released", "expired", "interrupted"}
	verbs := map[SwapKind]string{ResolveComplete: "complete", ResolveRetry: "retry", Forget: "forget"}
	timeline := s.rec.Timeline(s.now)
	var parts []string
	for _, e := range timeline.Entries {
		if e.Verb == NoSwap {
			parts = append(parts, fmt.Sprintf("%d:%s:%s", e.Attempt, e.Caller.Worker, statuses[e.Status]))
		} else {
			parts = append(parts, fmt.Sprintf("%s:%s:%s", verbs[e.Verb], e.Actor, e.Reason))
		}
	}
	if timeline.Partial {
		parts = append(parts, "partial")
	}
	return strings.Join(parts, " ")
}

func TestTimelineListsAttemptsAndOperatorActionsInOrder(t *testing.T) {
	t.Parallel()
	regrant := func() *scriptedRecord { return newScriptedRecord(t, false).claim("a") }
	inDoubt := func() *scriptedRecord { return newScriptedRecord(t, true).claim("a").wait(time.Minute) }
	legacy := func() *scriptedRecord { return newScriptedRecord(t, false).claimOnOldServer() }
	for _, row := range []struct {
		record *scriptedRecord
		want   string
	}{
		{newScriptedRecord(t, false), ""},
		{regrant(), "1:a:running"},
		{regrant().end(Complete, Rejected), "1:a:rejected"},
		{regrant().wait(time.Minute), "1:a:expired"},
		{regrant().wait(time.Minute).claim("b").end(Release, 0).claim("c").end(Complete, Succeeded), "1:a:expired 2:b:released 3:c:succeeded"},
		{regrant().operate(ResolveRetry, "op", "stuck").claim("b"), "1:a:interrupted retry:op:stuck 2:b:running"},
		{inDoubt().operate(ResolveComplete, "op", "paid"), "1:a:expired complete:op:paid"},
		{regrant().operate(ResolveComplete, "op", "paid"), "1:a:interrupted complete:op:paid"},
		{regrant().end(Release, 0).operate(ResolveComplete, "op", "skip"), "1:a:released complete:op:skip"},
		{inDoubt().operate(ResolveRetry, "op", "no").operate(ResolveComplete, "op", "paid"), "1:a:expired retry:op:no complete:op:paid"},
		{inDoubt().end(Complete, Succeeded), "1:a:succeeded"},
		{inDoubt().operate(ResolveRetry, "op", "no").end(Complete, Succeeded), "1:a:succeeded retry:op:no"},
		{inDoubt().operate(ResolveRetry, "op", "no").end(Complete, Rejected).operate(Forget, "op", "x"), "1:a:rejected retry:op:no forget:op:x"},
		{inDoubt().operate(ResolveComplete, "op", "paid").operate(Forget, "op", "x"), "1:a:expired complete:op:paid forget:op:x"},
		{regrant().end(Complete, Succeeded).operate(Forget, "op", "x").claim("b"), "1:a:succeeded forget:op:x 1:b:running"},
		{regrant().end(Complete, Succeeded).wait(3 * time.Hour).claim("b"), "1:b:running"},
		{regrant().end(Complete, Succeeded).operate(Forget, "op", "x").wait(3 * time.Hour).claim("b"), "1:b:running"},

		// An old server records no history, so the worker is unknown and the timeline is partial.
		{legacy().end(Complete, Succeeded), "1::succeeded partial"},
		{legacy().wait(time.Minute).claim("b"), "1::expired 2:b:running partial"},
		{regrant().end(Release, 0).claim("b").end(Release, 0).claimOnOldServer(), "1:a:released 3::running partial"},
		{regrant().end(Release, 0).claim("b").wait(3 * time.Hour).claimOnOldServer(), "1::running partial"},
	} {
		if got := row.record.String(); got != row.want {
			t.Errorf("got %q, want %q", got, row.want)
		}
	}
}

func TestTimelineKeepsEveryField(t *testing.T) {
	t.Parallel()
	s := newScriptedRecord(t, false).claim("a")
	first := s.rec
	want := Entry{
		At: first.GrantedAt, Fence: first.Fence, Attempt: 1, AttemptID: first.AttemptID,
		Caller: Caller{KeyID: "key", Worker: "a", TraceID: TraceID{1}}, Status: StatusLeaseExpired, EndedAt: first.LeaseUntil,
	}
	if got := s.wait(time.Minute).claim("b").rec.Timeline(s.now).Entries[0]; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestLongTimelineKeepsTheFirstAndLastTwoAttempts(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("\u20ac", 1000)
	for name, step := range map[string]func(*scriptedRecord){
		"many entries":  func(s *scriptedRecord) { s.end(Release, 0).claim("w") },
		"large entries": func(s *scriptedRecord) { s.operate(ResolveRetry, long, long).operate(Forget, long, long).claim(long) },
	} {
		s := newScriptedRecord(t, false).claim(long)
		first := s.rec.Fence
		for range 2 * TimelineEntriesMax {
			previous := s.rec.Fence
			step(s)
			entries := s.rec.Timeline(s.now).Entries
			if len(s.rec.History) > HistoryBytesMax || len(entries) > TimelineEntriesMax {
				t.Fatalf("%s: %d entries in %d bytes, want at most TimelineEntriesMax and HistoryBytesMax", name, len(entries), len(s.rec.History))
			}
			kept := slices.ContainsFunc(entries, func(e Entry) bool { return e.Fence == previous && e.Verb == NoSwap })
			if entries[0].Fence != first || entries[len(entries)-1].Fence != s.rec.Fence || !kept {
				t.Fatalf("%s: the first attempt or one of the last two is missing: %s", name, s)
			}
		}
		if timeline := s.rec.Timeline(s.now); !timeline.Truncated || timeline.Partial || !utf8.ValidString(s.String()) {
			t.Errorf("%s: timeline = %+v, want it truncated, not partial, and valid UTF-8", name, timeline)
		}
	}
}

func TestCorruptHistoryNeverFailsAClaim(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		s := newScriptedRecord(t, false).claim("a").operate(ResolveRetry, "op", "why").claim("b").end(Release, 0)
		s.rec.History[rng.IntN(len(s.rec.History))] = byte(rng.Uint32())
		s.rec.History = s.rec.History[:len(s.rec.History)-rng.IntN(3)]
		if got := s.claim("c").operate(ResolveRetry, "op", "again").String(); !strings.Contains(got, "3:c:interrupted retry:op:again") {
			t.Fatalf("timeline = %q, want it to contain attempt 3 and the retry", got)
		}
	}
}

// The bytes are stored, so later releases must read them.
func TestHistoryEncodingIsStable(t *testing.T) {
	t.Parallel()
	s := newScriptedRecord(t, false).claim("a").operate(ResolveRetry, "op", "why").claim("b")
	const want = "010000000002036b6579016210020000000000000000000000000000000080897a80897a020c8092f401" +
		"00000000000000000000000000000001036b657901611001000000000000000000000000000000048092f40180897a026f7003776879"
	if got := fmt.Sprintf("%x", s.rec.History); got != want {
		t.Errorf("history = %s, want %s", got, want)
	}
}
