package storagetest

import (
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover Store.Tally, which counts a tenant's records by consumer and state. Lapsed counts
// expired leases. Under the HOLD policy they count as InDoubt instead, and wait for an operator.
// With Unfinished, Tally counts only live leases and claims in doubt.
var tallyCases = []testCase{
	{"tally/empty", func(e *env) { e.wantTally(testTenant, nil) }},
	{"tally/every-state", tallyStates},
	{"tally/lease-is-half-open", func(e *env) {
		rec := e.granted(request("a", 1))
		e.goTo(rec.LeaseUntil - 1)
		e.wantOne(storage.Counts{Live: 1})
		e.goTo(rec.LeaseUntil)
		e.wantOne(storage.Counts{Lapsed: 1})
		e.goTo(rec.ExpiresAt - 1)
		e.wantOne(storage.Counts{Lapsed: 1})
		e.goTo(rec.ExpiresAt)
		e.wantOne(storage.Counts{})
	}},
	{"tally/lapsed-under-hold-is-in-doubt-and-stays", func(e *env) {
		req := request("a", 1)
		req.Policy.Hold = true
		rec := e.granted(req)
		e.goTo(rec.LeaseUntil - 1)
		e.wantOne(storage.Counts{Live: 1})
		e.goTo(rec.LeaseUntil)
		e.wantOne(storage.Counts{InDoubt: 1})
		e.goTo(rec.ExpiresAt.Add(testRetention))
		e.wantOne(storage.Counts{InDoubt: 1})
	}},
	{"tally/unfinished-gives-the-oldest-doubt", tallyOldestDoubt},
	{"tally/completed-until-expired", func(e *env) {
		rec := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
		e.goTo(rec.ExpiresAt - 1)
		e.wantOne(storage.Counts{Completed: 1})
		e.goTo(rec.ExpiresAt)
		e.wantOne(storage.Counts{})
	}},
	{"tally/unfinished-skips-completed-records", func(e *env) {
		for i := range 20 {
			e.mustApply(e.transition(complete(e.granted(request(fmt.Sprint("a", i), 1)), result("one"))))
		}
		rec, steps := e.granted(request("b", 1)), 1
		got := e.tally(storage.TenantStep{Tenant: testTenant, Limit: 2, Unfinished: true}, func() { steps++ })
		if got[rec.Key.Consumer] != (storage.Counts{Live: 1}) || steps > 2 {
			e.Fatalf("counts = %+v in %d steps, want 1 live record in at most 2", got, steps)
		}
		step := storage.TenantStep{Tenant: testTenant, Limit: 1, Unfinished: true, Cursor: []byte("nonsense")}
		if _, err := e.store.Tally(e.Context(), step); !errors.Is(err, storage.ErrCursor) {
			e.Fatalf("a bad cursor: error %v, want %v", err, storage.ErrCursor)
		}
	}},
	{"tally/unfinished-tells-bookkeeping-apart", tallyBookkeeping},
	{"tally/bytes", tallyBytes},
	{"tally/steps-of-every-size", func(e *env) {
		want := map[string]storage.Counts{}
		for i, k := range oddKeys() {
			rec := e.granted(requestFor(k, i+1))
			want[k.Consumer] = want[k.Consumer].Plus(storage.Counts{Keys: 1, Live: 1, Bytes: recordBytes(&rec)})
		}
		e.wantTally(testTenant, want)
	}},
	{"tally/tenants-are-apart", tallyTenants},
	{"tally/bad-steps-are-refused", func(e *env) {
		e.wantBadStepsRejected(func(step storage.TenantStep) (cursor []byte, err error) {
			tallied, err := e.store.Tally(e.Context(), step)
			return tallied.Cursor, err
		})
	}},
	{"tally/while-others-write", func(e *env) {
		const n = 40
		for i := range n {
			e.granted(requestFor(claim.Key{Tenant: testTenant, Consumer: "stays", EventID: fmt.Sprint(i)}, 1))
		}
		added := 0
		got := e.tally(storage.TenantStep{Tenant: testTenant, Limit: 3}, func() {
			if added++; added > 2*n {
				return // stop adding, or the tally might never finish
			}
			e.granted(requestFor(claim.Key{Tenant: testTenant, Consumer: "r", EventID: fmt.Sprint(added)}, 1))
			e.granted(requestFor(claim.Key{Tenant: testTenant, Consumer: "z", EventID: fmt.Sprint(added)}, 1))
		})
		if got["stays"].Keys != n || got["stays"].Live != n {
			e.Fatalf("counts = %+v, want the %d live records that existed throughout", got["stays"], n)
		}
	}},
}

// tallyOldestDoubt makes the oldest claim the last by key, and checks it before and after it is marked.
func tallyOldestDoubt(e *env) {
	var held []claim.Record
	for _, event := range []string{"z", "a", "live"} {
		req := request(event, 1)
		req.Policy.Hold = true
		held = append(held, e.granted(req))
		if event != "live" {
			e.goTo(held[len(held)-1].LeaseUntil)
		}
	}
	want := map[string]claim.Time{held[0].Key.Consumer: held[0].LeaseUntil}
	for marked := range 3 {
		tallied, err := e.store.Tally(e.Context(), storage.TenantStep{Tenant: testTenant, Limit: storage.TenantStepMax, Unfinished: true})
		if err != nil || !maps.Equal(tallied.InDoubtSince, want) {
			e.Fatalf("with %d claims marked: in doubt since %v, want %v; error %v", marked, tallied.InDoubtSince, want, err)
		}
		if marked < 2 {
			e.mustApply(e.replace(claim.NewSwap(claim.PutInDoubt, &held[marked], nil)))
		}
	}
}

// electionEvent is the ID of one of the consumer loop's bookkeeping records.
var electionEvent = "warifu/crash/" + strings.Repeat("a0", 32) + "/active"

func tallyBookkeeping(e *env) {
	for _, event := range []string{"a", "b", "warifu/crash/mine", "x/" + electionEvent, electionEvent, "warifu/reuse/" + strings.Repeat("a0", 16)} {
		e.granted(request(event, 1))
	}
	want := map[string]storage.Counts{key("a").Consumer: {Live: 6, Bookkeeping: 2}}
	if got := e.tally(storage.TenantStep{Tenant: testTenant, Limit: 2, Unfinished: true}, func() {}); !maps.Equal(got, want) {
		e.Fatalf("unfinished records = %+v, want %+v", got, want)
	}
}

// tally pages through Store.Tally, and sums the counts by consumer.
func (e *env) tally(step storage.TenantStep, betweenSteps func()) map[string]storage.Counts {
	e.Helper()
	sum := map[string]storage.Counts{}
	for range pagesMax {
		tallied, err := e.store.Tally(e.Context(), step)
		if err != nil {
			e.Fatalf("Tally %+v: %v", step, err)
		}
		if tallied.Now != e.now() {
			e.Fatalf("Tally: store time is %v, want %v", tallied.Now.Std(), e.clock.Now())
		}
		scanned := int64(0)
		for consumer, c := range tallied.Counts {
			sum[consumer] = sum[consumer].Plus(c)
			scanned += c.Keys
		}
		e.wantRecords(step, &tallied)
		if scanned > int64(step.Limit) {
			e.Fatalf("Tally of %d counted %d records", step.Limit, scanned)
		}
		if step.Cursor = tallied.Cursor; step.Cursor == nil {
			return sum
		}
		betweenSteps()
	}
	e.Fatalf("Tally %+v does not end within %d steps", step, pagesMax)
	return nil
}

// wantRecords checks that the records from one Tally call add up to that call's counts.
func (e *env) wantRecords(step storage.TenantStep, tallied *storage.Tallied) {
	e.Helper()
	sum := map[string]storage.Counts{}
	for _, r := range tallied.Records {
		sum[r.Consumer] = sum[r.Consumer].Plus(r.Counts)
	}
	if step.Unfinished && len(sum) > 0 || !step.Unfinished && !maps.Equal(sum, tallied.Counts) {
		e.Fatalf("Tally %+v: the records add up to %+v, the counts are %+v", step, sum, tallied.Counts)
	}
}

// wantTally checks the tenant's counts at several page sizes.
func (e *env) wantTally(tenant claim.TenantID, want map[string]storage.Counts) {
	e.Helper()
	n, unfinished := 0, map[string]storage.Counts{}
	for consumer, c := range want {
		n += int(c.Keys)
		if c.Live+c.InDoubt > 0 {
			unfinished[consumer] = storage.Counts{Live: c.Live, InDoubt: c.InDoubt}
		}
	}
	for _, limit := range []int{1, 2, storage.TenantStepMax} {
		if got := e.tally(storage.TenantStep{Tenant: tenant, Limit: limit, Unfinished: true}, func() {}); !maps.Equal(got, unfinished) {
			e.Fatalf("Tally of tenant %d's unfinished records in steps of %d\ngot  %+v\nwant %+v", tenant, limit, got, unfinished)
		}
	}
	for _, limit := range []int{1, 2, max(1, n-1), max(1, n), n + 1, storage.TenantStepMax} {
		got := e.tally(storage.TenantStep{Tenant: tenant, Limit: limit}, func() {})
		if len(got) != len(want) || !maps.Equal(got, want) && len(want) > 0 {
			e.Fatalf("Tally of tenant %d in steps of %d\ngot  %+v\nwant %+v", tenant, limit, got, want)
		}
	}
}

// wantOne checks the counts of a store whose only record is event "a".
func (e *env) wantOne(want storage.Counts) {
	e.Helper()
	rec := e.get(key("a"))[0].Record
	want.Keys, want.Bytes = 1, recordBytes(&rec)
	e.wantTally(testTenant, map[string]storage.Counts{rec.Key.Consumer: want})
	one := storage.TalliedRecord{Consumer: rec.Key.Consumer, ClaimedAt: rec.ClaimedAt, ExpiresAt: rec.ExpiresAt, Counts: want}
	if want.InDoubt > 0 {
		one.ExpiresAt = claim.Never
	}
	tallied, err := e.store.Tally(e.Context(), storage.TenantStep{Tenant: testTenant, Limit: storage.TenantStepMax})
	if err != nil || len(tallied.Records) != 1 || tallied.Records[0] != one {
		e.Fatalf("Tally: records %+v, error %v, want %+v", tallied.Records, err, one)
	}
}

// tallyStates checks that Tally counts each record by its state at the current time, which differs
// from the stored state once the lease or the record has expired.
func tallyStates(e *env) {
	want := map[string]storage.Counts{}
	later := map[string]storage.Counts{}
	for i, recs := range statesOf(e, 3) {
		name := stateSpecs[i].name
		for _, rec := range recs {
			c := storage.Counts{Keys: 1, Bytes: recordBytes(&rec)}
			afterExpiry := c
			switch {
			case strings.HasPrefix(name, "lapsing-hold"), strings.HasPrefix(name, "in-doubt"):
				c.InDoubt, afterExpiry.InDoubt = 1, 1
			case name == "live-hold", name == "live-open":
				c.Live, afterExpiry.InDoubt = 1, 1
			case strings.HasPrefix(name, "live"), name == "renewed", name == "taken-over", name == "begun-anew":
				c.Live = 1
			case strings.HasPrefix(name, "lapsing"):
				c.Lapsed = 1
			case strings.HasPrefix(name, "completed"):
				c.Completed = 1
			case strings.HasPrefix(name, "released"), name == "abandoned", name == "forgotten":
			default:
				e.Fatalf("state %q is in no count", name)
			}
			if rec.State == claim.InProgress && rec.EndsInDoubt() && !rec.Held() { // at the attempt cap or with steps, and no monitor marks it
				afterExpiry.Lapsed = 1
			}
			want[rec.Key.Consumer] = want[rec.Key.Consumer].Plus(c)
			later[rec.Key.Consumer] = later[rec.Key.Consumer].Plus(afterExpiry)
		}
	}
	e.wantTally(testTenant, want)
	e.clock.Advance(100 * testRetention) // all records expire, except those that are or will be in doubt
	e.wantTally(testTenant, later)
}

// tallyBytes pins the size formula: 200 bytes plus the key, digests, progress, content type,
// metadata and stored body. Digests and metadata add one byte for their count and one for each length.
func tallyBytes(e *env) {
	grant := func(consumer string, ds ...claim.Digest) claim.Record {
		req := requestFor(claim.Key{Tenant: testTenant, Consumer: consumer, EventID: "0123456789"}, 1)
		req.Digests, req.Policy.ResultBytesMax = ds, 1<<20
		return e.granted(req)
	}
	done := func(consumer string, c claim.Completion) {
		e.mustApply(e.transition(complete(grant(consumer), new(c.Summed()))))
	}
	grant("none")
	grant("two", claim.Digest{Scheme: "abc", Value: []byte("12345")}, claim.Digest{Scheme: "d", Value: []byte("1")})
	done("bare", claim.Completion{Outcome: claim.Rejected})
	done("all", claim.Completion{
		Outcome: claim.Succeeded, ContentType: "text/plain", Metadata: []claim.Pair{{Name: "ab", Value: "c"}}, Body: []byte("result"),
	})
	done("aside", claim.Completion{Outcome: claim.Succeeded, Body: pseudorandomBytes(50_000, 1)})
	e.mustApply(e.transition(complete(grant("omitted"), claim.Completion{Outcome: claim.Succeeded, Body: pseudorandomBytes(50_000, 2)}.Summed().Without(claim.TooLarge))))
	forgotten := e.mustApply(e.transition(complete(grant("forgotten", claim.Digest{Scheme: "s", Value: []byte("v")}), new(claim.Completion{
		Outcome: claim.Succeeded, ContentType: "x", Body: pseudorandomBytes(50_000, 3),
	}.Summed()))))
	e.mustApply(e.replace(swapOf(claim.Forget, forgotten, nil)))

	const completed = 1 // the byte for the metadata count
	want := map[string]storage.Counts{
		"none":      {Live: 1, Bytes: 200 + 4 + 10},
		"two":       {Live: 1, Bytes: 200 + 3 + 10 + 1 + (1 + 3 + 1 + 5) + (1 + 1 + 1 + 1)},
		"bare":      {Completed: 1, Bytes: 200 + 4 + 10 + completed},
		"all":       {Completed: 1, Bytes: 200 + 3 + 10 + completed + 10 + (1 + 2 + 1 + 1) + 6},
		"aside":     {Completed: 1, Bytes: 200 + 5 + 10 + completed + 50_000},
		"omitted":   {Completed: 1, Bytes: 200 + 7 + 10 + completed},
		"forgotten": {Bytes: 200 + 9 + 10},
	}
	for consumer, c := range want {
		c.Keys = 1
		want[consumer] = c
	}
	e.wantTally(testTenant, want)
}

func tallyTenants(e *env) {
	tenants := []claim.TenantID{1, 2, 255, 256, 257, 1 << 32}
	for n, tenant := range tenants {
		for i := range n + 1 {
			e.granted(requestFor(claim.Key{Tenant: tenant, Consumer: "c", EventID: fmt.Sprint(i)}, i+1))
		}
	}
	for n, tenant := range tenants {
		got := e.tally(storage.TenantStep{Tenant: tenant, Limit: 2}, func() {})
		if len(got) != 1 || got["c"].Keys != int64(n+1) {
			e.Errorf("tenant %d: %+v, want %d records", tenant, got, n+1)
		}
	}
	e.wantTally(3, nil)
}

// wantBadStepsRejected checks that the given store operation rejects invalid limits, malformed
// cursors and another tenant's cursor.
func (e *env) wantBadStepsRejected(call func(storage.TenantStep) (cursor []byte, err error)) {
	e.Helper()
	for i := range 3 {
		for _, tenant := range []claim.TenantID{1, 2} {
			e.granted(requestFor(claim.Key{Tenant: tenant, Consumer: "c", EventID: fmt.Sprint(i)}, 1))
		}
	}
	for _, limit := range []int{-1, 0, storage.TenantStepMax + 1} {
		if _, err := call(storage.TenantStep{Tenant: 1, Limit: limit}); err == nil {
			e.Errorf("invalid limit %d was accepted", limit)
		}
	}
	cursor, err := call(storage.TenantStep{Tenant: 1, Limit: 1})
	if err != nil || cursor == nil {
		e.Fatalf("one step of three: cursor %q, error %v", cursor, err)
	}
	for name, step := range map[string]storage.TenantStep{
		"another tenant's cursor": {Tenant: 2, Cursor: cursor, Limit: 1},
		"a truncated cursor":      {Tenant: 1, Cursor: cursor[:4], Limit: 1},
		"a malformed cursor":      {Tenant: 1, Cursor: []byte("nonsense"), Limit: 1},
	} {
		if _, err := call(step); !errors.Is(err, storage.ErrCursor) {
			e.Errorf("%s: error %v, want %v", name, err, storage.ErrCursor)
		}
	}
	if n := len(e.list(storage.List{Tenant: 2, Limit: 10}, func() {})); n != 3 {
		e.Errorf("%d records of the other tenant are left, want 3", n)
	}
}
