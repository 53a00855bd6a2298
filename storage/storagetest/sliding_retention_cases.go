package storagetest

import (
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// These cases cover sliding retention, in which a duplicate claim postpones ("slides") the expiry
// of a completed record.

var slideCases = []testCase{
	{"slide/keeps-all-but-the-expiry", func(e *env) {
		large := claim.Completion{Outcome: claim.Succeeded, ContentType: "b", Body: pseudorandomBytes(20<<10, 1)}.Summed()
		for i, c := range []*claim.Completion{result("inline"), &large, large.Without(claim.TooLarge)} {
			done := e.mustApply(e.transition(complete(e.granted(request(string(rune('a'+i)), 1)), c)))
			for range 2 { // an expiry can slide repeatedly
				e.clock.Advance(time.Hour)
				slid := e.mustApply(e.replace(swapOf(claim.Slide, done, nil)))
				done.Version, done.ExpiresAt = done.Version+1, e.now().Add(testRetention)
				e.wantRecord(slid, done)
				e.wantStored(done)
			}
		}
	}},
	{"slide/the-sweep-follows", func(e *env) {
		done := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
		e.goTo(done.ExpiresAt - 1)
		slid := e.mustApply(e.replace(swapOf(claim.Slide, done, nil)))
		e.goTo(done.ExpiresAt.Add(e.grace))
		e.wantSwept(0)
		e.wantStored(slid)
		e.goTo(slid.ExpiresAt.Add(e.grace))
		e.wantSwept(1)
		e.wantAbsent(slid.Key)
	}},
	{"slide/one-of-many-writes", func(e *env) {
		done := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
		e.clock.Advance(time.Hour)
		found := callConcurrently(e, 16, func(int) ([]storage.Found, error) {
			return e.store.Replace(e.Context(), []claim.Swap{swapOf(claim.Slide, done, nil)})
		})
		done.Version, done.ExpiresAt = done.Version+1, e.now().Add(testRetention)
		applied := 0
		for i := range found {
			e.wantRecord(found[i][0].Record, done)
			if found[i][0].Applied {
				applied++
			}
		}
		if applied != 1 {
			e.Fatalf("%d slides were applied, want 1", applied)
		}
	}},
	{"slide/as-long-as-duplicates-come", slideWithDuplicates},
}

// slideWithDuplicates checks that regular duplicates keep a record alive for three retention
// periods with few writes, and that it expires once they stop.
func slideWithDuplicates(e *env) {
	const perRetention, retentions = 20, 3 // enough duplicates per period that not all of them cause a write
	done := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
	fixed := e.mustApply(e.transition(complete(e.granted(request("fixed", 1)), result("two"))))
	again, plain := request("a", 2), request("fixed", 2)
	again.Sliding = true
	for range perRetention*retentions - 1 {
		e.clock.Advance(testRetention / perRetention)
		answers, err := Claim(e.Context(), e.store, []claim.Request{again, plain})
		if err != nil || answers[0].Decision != claim.Duplicate || !answers[0].Completion.Same(done.Completion) {
			e.Fatalf("answers = %+v, error %v; want a Duplicate with the stored result", answers, err)
		}
		if e.now() < fixed.ExpiresAt && answers[1].ExpiresAt != fixed.ExpiresAt {
			e.Fatalf("answer without sliding = %+v, want the original expiry", answers[1])
		}
	}
	rec := e.get(done.Key)[0].Record
	if writes := rec.Version - done.Version; writes < retentions || writes > perRetention*retentions/2 {
		e.Fatalf("%d writes for %d duplicates, want at least one per retention and at most one per two duplicates", writes, perRetention*retentions)
	}
	e.goTo(rec.ExpiresAt)
	answers, err := Claim(e.Context(), e.store, []claim.Request{again})
	if err != nil || answers[0].Decision != claim.Granted {
		e.Fatalf("claim after expiry = %+v, error %v; want Granted", answers, err)
	}
}
