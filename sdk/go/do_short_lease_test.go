package warifu

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A lease is short if less than three request timeouts (15s by default) remain of it. The client
// hedges the renewal of a short lease: it sends another request every 500 ms until one succeeds.

// freezeFirst makes the first n requests of the RPC hang, as those do that reach a frozen server.
func freezeFirst(f *fakeServer, method string, n int64) {
	var sent atomic.Int64
	f.setBeforeRPC(func(ctx context.Context, rpc string) error {
		if rpc == method && sent.Add(1) <= n {
			<-ctx.Done()
		}
		return ctx.Err()
	})
}

// workFor runs a handler for the duration, and fails the test if it loses its lease.
func workFor(t *testing.T, c *Client, id string, lease, duration time.Duration) {
	t.Helper()
	_, err := c.Do(t.Context(), event(id), func(ctx context.Context, _ Grant) (Completion, error) {
		return Completion{}, backoff.Sleep(ctx, duration)
	}, WithLease(lease))
	if err != nil {
		t.Errorf("%s with a lease of %s: got %v, want a completion", id, lease, err)
	}
}

func TestShortLeaseSurvivesRenewalsThatHang(t *testing.T) {
	t.Parallel()
	// The keys are leases, and the values are how many renewal requests hang.
	for lease, frozen := range map[time.Duration]int64{2 * time.Second: 1, 5 * time.Second: 4, 10 * time.Second: 9} {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t)
			freezeFirst(f, "Extend", frozen)
			workFor(t, c, "e", lease, 3*lease)
		})
	}
}

// A shorter timeout would also escape a frozen server, but would lose this lease.
func TestShortLeaseSurvivesASlowServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		f.setBeforeRPC(func(ctx context.Context, rpc string) error {
			if rpc == "Extend" {
				return backoff.Sleep(ctx, 3*time.Second)
			}
			return nil
		})
		workFor(t, c, "e", 10*time.Second, time.Minute)
	})
}

func TestShortLeaseDoesNotQueueBehindLongLeases(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		freezeFirst(f, "Extend", sendersDefault)
		var wg sync.WaitGroup
		defer wg.Wait()
		for i := range sendersDefault {
			claim, err := c.Claim(t.Context(), event(fmt.Sprint("long", i)))
			if err != nil {
				t.Fatal(err)
			}
			wg.Go(func() { _, _ = c.Extend(t.Context(), claim.Grant, 0) }) // it only occupies a sender
			synctest.Wait()
		}
		workFor(t, c, "short", 3*time.Second, 10*time.Second)
	})
}

func TestOnlyAShortLeaseHedgesItsRenewal(t *testing.T) {
	t.Parallel()
	// The keys are the time left of the lease, and the values the expected requests. A short lease gets
	// one at the start and 9 hedges within the timeout of 4.9s. An expired lease gets no hedge.
	for left, want := range map[time.Duration]int{20 * time.Second: 1, 10 * time.Second: 10, 0: 1} {
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t, WithRetry(RetryPolicy{Tries: 1}), WithTimeout(4900*time.Millisecond))
			claim, err := c.Claim(t.Context(), event("e"))
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(fakeLease - left)
			freezeFirst(f, "Extend", 100)
			if _, err := c.Extend(t.Context(), claim.Grant, 0); err == nil || f.rpcCount("Extend") != want {
				t.Errorf("%s left: got %v after %d requests, want a timeout after %d", left, err, f.rpcCount("Extend"), want)
			}
		})
	}
}

func TestShortLeaseIsRenewedWhileItsCompletionHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const lease = 2 * time.Second
		c, f := newClientAndFake(t)
		freezeFirst(f, "BatchComplete", 1)
		var wg sync.WaitGroup
		wg.Go(func() { workFor(t, c, "e", lease, 0) })
		time.Sleep(2 * lease)
		if until := f.record("e").leaseUntil; !until.After(time.Now()) {
			t.Errorf("the lease expired %s ago, want it live, so that no duplicate is granted", time.Since(until))
		}
		wg.Wait()
		renewals := f.rpcCount("Extend")
		time.Sleep(2 * lease)
		if late := f.rpcCount("Extend") - renewals; late != 0 {
			t.Errorf("got %d renewals after Do returned, want none", late)
		}
	})
}

func TestRenewalThatFindsItsOwnCompletionIsNotALostLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		c, f := newClientAndFake(t, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		var handlerDone <-chan struct{}
		f.afterRPC = func(rpc string) error {
			if rpc == "BatchComplete" {
				<-handlerDone
				time.Sleep(4 * time.Second) // a renewal finds the event completed meanwhile
			}
			return nil
		}
		_, err := c.Do(t.Context(), event("e"), func(ctx context.Context, _ Grant) (Completion, error) {
			handlerDone = ctx.Done()
			return Completion{}, nil
		}, WithLease(2*time.Second))
		if renewals := f.rpcCount("Extend"); err != nil || renewals != 1 || log.Len() > 0 {
			t.Errorf("got %v, %d renewals and the log %q, want a completion, 1 renewal and no lost lease", err, renewals, &log)
		}
	})
}
