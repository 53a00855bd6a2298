package storagetest

import (
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	lessWindow, lessRetention = testWindow / 4, testWindow / 2
	moreWindow, moreRetention = 2 * testWindow, 3 * testRetention
)

// These cases cover the Retain swap, which applies a new redelivery window and retention to a stored
// record, and moves its expiry by the change in retention.
var retainCases = []testCase{
	{"retain/keeps-all-but-policy-and-expiry", func(e *env) {
		large := claim.Completion{Outcome: claim.Succeeded, ContentType: "b", Body: pseudorandomBytes(20<<10, 1)}.Summed()
		for i, c := range []*claim.Completion{result("inline"), &large, large.Without(claim.TooLarge)} {
			done := e.mustApply(e.transition(complete(e.granted(request(string(rune('a'+i)), 1)), c)))
			longer := e.mustApply(e.replace(claim.NewRetain(&done, moreWindow, moreRetention)))
			done.Version, done.ExpiresAt = done.Version+1, done.ExpiresAt.Add(moreRetention-testRetention)
			done.Policy.Window, done.Policy.Retention = moreWindow, moreRetention
			e.wantRecord(longer, done)
			e.wantStored(done)
			shorter := e.mustApply(e.replace(claim.NewRetain(&done, lessWindow, lessRetention)))
			done.Version, done.ExpiresAt = done.Version+1, done.ExpiresAt.Add(lessRetention-moreRetention)
			done.Policy.Window, done.Policy.Retention = lessWindow, lessRetention
			e.wantRecord(shorter, done)
			e.wantStored(done)
		}
	}},
	{"retain/the-sweep-follows-what-was-shortened", func(e *env) {
		done := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
		e.granted(request("b", 1))
		shorter := e.mustApply(e.replace(claim.NewRetain(&done, lessWindow, lessRetention)))
		e.goTo(shorter.ExpiresAt.Add(e.grace) - 1)
		e.wantSwept(0)
		e.goTo(shorter.ExpiresAt.Add(e.grace))
		e.wantSwept(1)
		e.wantAbsent(shorter.Key)
	}},
	{"retain/the-sweep-waits-for-what-was-lengthened", func(e *env) {
		done := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
		longer := e.mustApply(e.replace(claim.NewRetain(&done, moreWindow, moreRetention)))
		e.goTo(done.ExpiresAt.Add(e.grace))
		e.wantSwept(0)
		e.wantStored(longer)
	}},
	// A duplicate has extended (slid) the expiry by an hour. A shorter retention keeps that hour.
	{"retain/a-slide-stays-added", func(e *env) {
		done := e.mustApply(e.transition(complete(e.granted(request("a", 1)), result("one"))))
		e.clock.Advance(time.Hour)
		slid := e.mustApply(e.replace(swapOf(claim.Slide, done, nil)))
		shorter := e.mustApply(e.replace(claim.NewRetain(&slid, lessWindow, lessRetention)))
		if want := e.now().Add(lessRetention); shorter.ExpiresAt != want {
			e.Fatalf("expires at %v, want %v", shorter.ExpiresAt.Std(), want.Std())
		}
	}},
	{"retain/one-of-many-writes", func(e *env) {
		rec := e.granted(request("a", 1))
		found := callConcurrently(e, 16, func(int) ([]storage.Found, error) {
			return e.store.Replace(e.Context(), []claim.Swap{claim.NewRetain(&rec, lessWindow, lessRetention)})
		})
		applied := 0
		for i := range found {
			if found[i][0].Applied {
				applied++
			}
		}
		if applied != 1 {
			e.Fatalf("%d were applied, want 1", applied)
		}
	}},
}
