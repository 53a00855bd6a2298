package resilience_test

import (
	"context"
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// The client measures a lease on its own clock, from when it sent the request. A
// renewed lease stays exclusive, and an abandoned one expires on time.
func TestLeasesWorkWithAnyClockSkew(t *testing.T) {
	for name, skew := range map[string]time.Duration{
		"equal": 0, "behind": -time.Hour, "ahead": time.Hour, "a year ahead": 365 * 24 * time.Hour, "a year behind": -365 * 24 * time.Hour,
	} {
		t.Run(name, func(t *testing.T) {
			simulateWithSkew(t, skew, func(t simulation) {
				if apart := time.Until(t.srv.Clock.Now()).Round(time.Second); apart != skew {
					t.Fatalf("the clocks are %s apart, want %s", apart, skew)
				}
				const lease = 10 * time.Second
				long := lease * time.Duration(shortOrSoak(4, 30))
				c, other := t.srv.Client(), t.srv.Client()
				r, err := c.Do(t.Context(), event("e"), func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
					if left := time.Until(g.LeaseUntil); left != lease {
						t.Errorf("%s left of the lease, want %s", left, lease)
					}
					for start := time.Now(); time.Since(start) < long; time.Sleep(lease / 2) {
						if got, err := other.Claim(ctx, event("e")); err != nil || got.Decision != warifu.InProgress || got.RetryAfter > 2*lease {
							t.Errorf("another client's claim after %s = %+v, %v, want IN_PROGRESS with a delay of at most two leases", time.Since(start), got, err)
						}
					}
					return warifu.Completion{}, ctx.Err()
				}, warifu.WithLease(lease))
				if err != nil || !r.Applied {
					t.Errorf("result = %+v, %v, want applied", r, err)
				}
				abandoned, err := c.Claim(t.Context(), event("f"), warifu.WithLease(lease))
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Until(abandoned.Grant.LeaseUntil))
				if got, err := other.Claim(t.Context(), event("f")); err != nil || got.Decision != warifu.Granted {
					t.Errorf("claim after the lease expired on the client's clock = %+v, %v, want GRANTED", got, err)
				}
			})
		})
	}
}

// A negative age is in the future. A minute ahead is tolerated as clock error, and 72
// hours is beyond the default retention of 48.
func TestEventTimeIsCheckedAgainstTheServersClock(t *testing.T) {
	simulate(t, func(t simulation) {
		c := t.srv.Client()
		e := event("e")
		for age, want := range map[time.Duration]error{-time.Minute: nil, time.Hour: nil, -time.Hour: warifu.ErrInvalid, 72 * time.Hour: warifu.ErrTooOld} {
			e.ID, e.Time = age.String(), t.srv.Clock.Now().Add(-age)
			got, err := c.Claim(t.Context(), e)
			if err == nil {
				err = got.Err()
			}
			if !errors.Is(err, want) || (err == nil) != (want == nil) {
				t.Errorf("an event of %s ago: %v, want %v", age, err, want)
			}
		}
	})
}

func TestLeaseIsLostOnlyIfTheServersClockJumpsPastIt(t *testing.T) {
	for _, tt := range []struct {
		name string
		jump time.Duration
		lost bool
	}{{"less than the lease", 5 * time.Second, false}, {"more than the lease", 11 * time.Second, true}, {"back", -time.Hour, false}} {
		t.Run(tt.name, func(t *testing.T) {
			simulate(t, func(t simulation) {
				r, err := t.srv.Client().Do(t.Context(), event("e"), func(ctx context.Context, _ warifu.Grant) (warifu.Completion, error) {
					t.srv.Clock.Advance(tt.jump)
					select {
					case <-ctx.Done():
					case <-time.After(time.Minute):
					}
					return warifu.Completion{}, context.Cause(ctx)
				}, warifu.WithLease(10*time.Second))
				if errors.Is(err, warifu.ErrLeaseLost) != tt.lost || r.Applied == tt.lost {
					t.Errorf("result = %+v, %v, want lease lost = %t", r, err, tt.lost)
				}
			})
		})
	}
}
