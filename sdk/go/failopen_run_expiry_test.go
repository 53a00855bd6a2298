package warifu

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A client that fails open issues unprotected grants itself during an outage. While one lasts, the
// client decides InProgress for its event. It expires like a lease, after at least fallbackLease (30s).

// claimUnprotected starts an outage, and claims the event "e" during it.
func claimUnprotected(t *testing.T, c *Client, f *fakeServer, opts ...ClaimOption) Grant {
	t.Helper()
	f.startOutage()
	claimed, err := c.Claim(t.Context(), event("e"), opts...)
	if err != nil || claimed.Decision != Unprotected {
		t.Fatalf("got %+v, %v, want an unprotected grant", claimed, err)
	}
	return claimed.Grant
}

func wantDecision(t *testing.T, c *Client, want Decision) {
	t.Helper()
	claimed, err := c.Claim(t.Context(), event("e"))
	if err != nil || claimed.Decision != want {
		t.Errorf("got %v, %v, want %v", claimed.Decision, err, want)
	}
}

func TestUnendedUnprotectedGrantIsReportedAndFreesItsEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var reports reconciledLog
		c, f := newFailOpenClient(t, reports.option())
		g := claimUnprotected(t, c, f)
		f.endOutage()

		time.Sleep(fallbackLease - time.Second)
		wantDecision(t, c, InProgress)
		time.Sleep(2 * time.Second)

		if got := reports.list(); len(got) != 1 || got[0].AttemptID != g.AttemptID || got[0].Ran {
			t.Errorf("got %+v, want one run with an unknown outcome", got)
		}
		wantDecision(t, c, Granted)
	})
}

func TestUnprotectedGrantLastsAsLongAsALeaseWould(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		lease   time.Duration   // requested by the claim
		extends []time.Duration // the leases requested by Extend calls 20s apart; 0 is the default
		want    time.Duration   // the expiry, counted from the claim
	}{
		"long lease":                   {lease: time.Hour, want: time.Hour},
		"lease below the default":      {lease: time.Second, want: fallbackLease},
		"default extensions":           {extends: []time.Duration{0, 0}, want: 40*time.Second + fallbackLease},
		"long extension, then a short": {extends: []time.Duration{time.Hour, 0}, want: 20*time.Second + time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				end := time.Now().Add(tt.want)
				g := claimUnprotected(t, c, f, WithLease(tt.lease))
				f.endOutage()
				for _, lease := range tt.extends {
					time.Sleep(20 * time.Second)
					if _, err := c.Extend(t.Context(), g, lease); err != nil {
						t.Fatal(err)
					}
				}

				time.Sleep(time.Until(end) - time.Second)
				wantDecision(t, c, InProgress)
				time.Sleep(2 * time.Second)
				wantDecision(t, c, Granted)
			})
		})
	}
}

func TestExpiredUnprotectedGrantCanBeCompletedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		g := claimUnprotected(t, c, f)
		time.Sleep(2 * fallbackLease)

		rebuilt := Grant{Consumer: g.Consumer, EventID: g.EventID, AttemptID: g.AttemptID, Unprotected: true}
		if err := c.Complete(t.Context(), rebuilt, Completion{}); err != nil {
			t.Fatal(err)
		}
		if err := c.Complete(t.Context(), g, Completion{}); !errors.Is(err, ErrStale) {
			t.Errorf("the second completion got %v, want ErrStale", err)
		}

		wantDecision(t, c, Duplicate)
		endOutageAndAwaitReconcile(t, c, f)
		wantDecision(t, c, Duplicate)
	})
}

func TestExpiredUnprotectedGrantCanBeReleased(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		g := claimUnprotected(t, c, f)
		time.Sleep(2 * fallbackLease)

		if err := c.Release(t.Context(), g); err != nil {
			t.Fatal(err)
		}

		endOutageAndAwaitReconcile(t, c, f)
		wantDecision(t, c, Granted)
	})
}

func TestUnprotectedRunOfDoDoesNotExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		f.startOutage()
		_, err := c.Do(t.Context(), event("e"), func(ctx context.Context, g Grant) (Completion, error) {
			f.endOutage()
			_, err := c.Extend(ctx, g, 0)
			time.Sleep(time.Hour)
			wantDecision(t, c, InProgress)
			return Completion{}, err
		})
		if err != nil {
			t.Error(err)
		}
	})
}
