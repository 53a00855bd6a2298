package warifu

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// claimAndStartRenewer claims event "e" and starts renewing its lease. The renewer's ctx is the
// context that a handler would get.
func claimAndStartRenewer(t *testing.T, c *Client) *leaseRenewer {
	t.Helper()
	claim, err := c.Claim(t.Context(), event("e"), WithLease(fakeLease))
	if err != nil || claim.Decision != Granted {
		t.Fatalf("Claim = %+v, %v; want Granted", claim, err)
	}
	return c.startRenewal(t.Context(), &claim.Grant, &claimSettings{lease: fakeLease})
}

// suppressRenewals stops the renewals permanently, but leaves the expiry timer running.
func (r *leaseRenewer) suppressRenewals() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopRenewals()
}

func (r *leaseRenewer) renewalsStarted() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.cancelRenewals != nil
}

// Until then, a handler costs only a timer, and no goroutine.
func TestRenewalsStartAfterAThirdOfTheLease(t *testing.T) {
	t.Parallel()
	const third, jitter = fakeLease / renewDivisor, time.Duration(float64(fakeLease/renewDivisor) * renewJitter)
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		renewer := claimAndStartRenewer(t, c)
		time.Sleep(third - jitter - time.Nanosecond)
		synctest.Wait()
		if renewer.renewalsStarted() || f.rpcCount("Extend") != 0 {
			t.Error("renewals started before a third of the lease, less the jitter")
		}
		time.Sleep(2 * (jitter + time.Nanosecond))
		synctest.Wait()
		if !renewer.renewalsStarted() || f.rpcCount("Extend") != 1 {
			t.Errorf("%d renewals after more than a third of the lease, want 1", f.rpcCount("Extend"))
		}
		if until := renewer.stop(); time.Until(until) < fakeLease-2*jitter-2*time.Nanosecond {
			t.Errorf("the lease ends in %s, want nearly a full lease after the renewal", time.Until(until))
		}
		if renewer.ctx.Err() == nil || renewer.lost() != nil {
			t.Errorf("after stop: context error %v, lease error %v; want a canceled context and no lost lease", renewer.ctx.Err(), renewer.lost())
		}
	})
}

func TestStoppedRenewerSendsNothingAndReportsNoNewLoss(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*testing.T, *fakeServer, *leaseRenewer){
		"before the first renewal": func(_ *testing.T, _ *fakeServer, k *leaseRenewer) { k.stop() },
		"as the timer goes off": func(_ *testing.T, _ *fakeServer, k *leaseRenewer) {
			k.stop()
			k.onTimer() // the timer had already fired
		},
		"between renewals": func(_ *testing.T, _ *fakeServer, k *leaseRenewer) {
			time.Sleep(fakeLease)
			k.stop()
		},
		"while a renewal hangs": func(t *testing.T, f *fakeServer, k *leaseRenewer) {
			t.Helper()
			f.setBeforeRPC(func(ctx context.Context, _ string) error {
				<-ctx.Done()
				return ctx.Err()
			})
			time.Sleep(fakeLease / 2)
			start := time.Now()
			k.stop()
			if took := time.Since(start); took != 0 {
				t.Errorf("stop took %s, want no wait", took)
			}
		},
		"after the lease was lost": func(_ *testing.T, _ *fakeServer, k *leaseRenewer) {
			k.suppressRenewals()
			time.Sleep(fakeLease)
			k.stop()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				renewer := claimAndStartRenewer(t, c)
				stop(t, f, renewer)
				if renewer.mu.timer.Stop() {
					t.Error("the timer is still running after stop")
				}
				lost, sent := renewer.lost(), f.rpcCount("Extend")
				time.Sleep(3 * fakeLease)
				if !errors.Is(renewer.lost(), lost) || f.rpcCount("Extend") != sent {
					t.Errorf("after stop, the lease error went from %v to %v with %d more renewals; want no change", lost, renewer.lost(), f.rpcCount("Extend")-sent)
				}
				if renewer.stop(); context.Cause(renewer.ctx) == nil {
					t.Error("the handler's context is still live after stop")
				}
			})
		})
	}
}

// Otherwise a goroutine could outlive Close, or a renewal could overtake the completion.
func TestStopWaitsForARenewalInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		renewer := claimAndStartRenewer(t, c)
		renewer.renewing.Add(1) // simulates a slow renewal
		stopped := make(chan struct{})
		go func() {
			renewer.stop()
			close(stopped)
		}()
		synctest.Wait()
		select {
		case <-stopped:
			t.Error("stop returned while a renewal was in flight")
		default:
		}
		renewer.renewing.Done()
		<-stopped
	})
}

// The context ends one lease after the last successful renewal, less a safety margin.
func TestLeaseExpiryIsDetectedWhileARenewalHangs(t *testing.T) {
	t.Parallel()
	for succeeded := range 3 {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t, WithTimeout(time.Minute))
			renewer := claimAndStartRenewer(t, c)
			last := time.Now()
			f.setBeforeRPC(func(ctx context.Context, _ string) error {
				if f.rpcCount("Extend") <= succeeded {
					last = time.Now()
					return nil
				}
				<-ctx.Done()
				return ctx.Err()
			})
			<-renewer.ctx.Done()
			if d := time.Since(last); d != fakeLease-renewer.margin {
				t.Errorf("after %d successful renewals, the context ended %s after the last, want %s", succeeded, d, fakeLease-renewer.margin)
			}
			if !errors.Is(renewer.lost(), ErrLeaseLost) {
				t.Errorf("lease error = %v, want ErrLeaseLost", renewer.lost())
			}
			renewer.stop()
		})
	}
}

func TestLeaseTooShortToRenewStillEndsTheContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		start := time.Now()
		renewer := c.startRenewal(t.Context(), &Grant{Consumer: "billing", EventID: "e", LeaseUntil: start.Add(renewIntervalMin)}, &claimSettings{})
		<-renewer.ctx.Done()
		if d := time.Since(start); d != renewIntervalMin-renewer.margin || !errors.Is(renewer.lost(), ErrLeaseLost) || f.rpcCount("Extend") != 0 {
			t.Errorf("the context ended after %s of %s with %v and %d renewals; want ErrLeaseLost one margin early, and no renewal", d, renewIntervalMin, renewer.lost(), f.rpcCount("Extend"))
		}
		renewer.stop()
	})
}

func TestRecycledRenewerRenewsTheNextLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		// Under the race detector a sync.Pool drops some of what it is given.
		for round := range 8 {
			var quick context.Context
			_, err := c.Do(t.Context(), event(fmt.Sprint("quick", round)), func(ctx context.Context, _ Grant) (Completion, error) {
				quick = ctx //nolint:fatcontext // checked after its renewer is reused
				return Completion{}, nil
			}, WithLease(fakeLease))
			if err != nil {
				t.Fatal(err)
			}
			before := f.rpcCount("Extend")
			_, err = c.Do(t.Context(), event(fmt.Sprint("slow", round)), func(ctx context.Context, _ Grant) (Completion, error) {
				time.Sleep(2 * fakeLease)
				if quick.Err() == nil {
					t.Error("the previous handler's context is live again")
				}
				return Completion{}, context.Cause(ctx)
			}, WithLease(fakeLease))
			if err != nil || f.rpcCount("Extend") == before {
				t.Fatalf("round %d: Do = %v after %d renewals, want success with at least one", round, err, f.rpcCount("Extend")-before)
			}
		}
	})
}

// The timer's goroutine may still be about to run. It must not find another grant.
func TestRenewerIsNotRecycledAfterItsTimerFired(t *testing.T) {
	t.Parallel()
	for name, fire := range map[string]func(*leaseRenewer){
		"the timer's function has not started": func(k *leaseRenewer) { k.mu.timer.Stop() }, // to free, a stopped timer looks like one that has fired
		"the timer was set again":              func(*leaseRenewer) { time.Sleep(fakeLease / 2) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, _ := newClientAndFake(t)
				renewer := claimAndStartRenewer(t, c)
				fire(renewer)
				renewer.free()
				if !renewer.mu.stopped || c.renewers.Get() != nil {
					t.Error("the renewer was recycled, want it stopped and kept out of the pool")
				}
			})
		})
	}
}
