package leasejob_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestRunWaitsBetweenPasses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start, delays := time.Now(), []time.Duration{time.Second, 0, time.Hour}
		var passes []time.Duration
		err := leasejob.Run(ctx, backoff.Sleep, func(context.Context) (time.Duration, error) {
			passes = append(passes, time.Since(start))
			return delays[len(passes)-1], nil
		})
		if want := []time.Duration{0, time.Second, time.Second}; !slices.Equal(passes, want) {
			t.Errorf("passes at %v, want %v", passes, want)
		}
		if err != nil || time.Since(start) != time.Minute {
			t.Errorf("Run returned %v after %v, want nil after 1m", err, time.Since(start))
		}
	})
}

func TestRunReturnsTheFirstErrorUnlessShuttingDown(t *testing.T) {
	t.Parallel()
	failure := errors.New("failure")
	for name, c := range map[string]struct {
		pass, sleep, want error
		shutdown          bool
	}{
		"pass fails":                 {pass: failure, want: failure},
		"sleep fails":                {sleep: failure, want: failure},
		"pass fails during shutdown": {pass: failure, shutdown: true},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		sleep := func(context.Context, time.Duration) error { return c.sleep }
		err := leasejob.Run(ctx, sleep, func(context.Context) (time.Duration, error) {
			if c.shutdown {
				cancel()
			}
			return 0, c.pass
		})
		cancel()
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func wantAcquire(t *testing.T, l *leasejob.Lease, want leasejob.State) {
	t.Helper()
	got, err := l.Acquire(t.Context())
	if err != nil || got.Held != want.Held || got.New != want.New || !slices.Equal(got.Cursor, want.Cursor) {
		t.Fatalf("%s: Acquire = %+v, %v; want %+v", l.Owner, got, err, want)
	}
}

func TestExpiredLeaseIsTakenOverWithItsCursor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, reg := t.Context(), storagetest.NewRegistryModel(time.Now)
		a, b := leasejob.ShardLease(reg, "job", "a"), leasejob.ShardLease(reg, "job", "b")
		wantAcquire(t, a, leasejob.State{Held: true, New: true})
		if held, err := a.Save(ctx, []byte("1")); err != nil || !held {
			t.Fatalf("Save = %v, %v; want true, nil", held, err)
		}

		// A renewal keeps b out for another TTL.
		time.Sleep(leasejob.ShardTTL - time.Second)
		wantAcquire(t, a, leasejob.State{Held: true})
		time.Sleep(leasejob.ShardTTL - time.Second)
		wantAcquire(t, b, leasejob.State{})
		time.Sleep(time.Second)
		wantAcquire(t, b, leasejob.State{Held: true, New: true, Cursor: []byte("1")})

		// The previous holder can neither save nor release.
		if held, err := a.Save(ctx, []byte("stale")); err != nil || held {
			t.Fatalf("stale Save = %v, %v; want false, nil", held, err)
		}
		if err := a.Release(ctx); err != nil {
			t.Fatal(err)
		}
		wantAcquire(t, a, leasejob.State{})

		if err := b.SaveAndRelease(ctx, []byte("2")); err != nil {
			t.Fatal(err)
		}
		wantAcquire(t, a, leasejob.State{Held: true, New: true, Cursor: []byte("2")})

		// Release uses the fencing token of the latest acquisition.
		if err := a.Release(ctx); err != nil {
			t.Fatal(err)
		}
		wantAcquire(t, b, leasejob.State{Held: true, New: true, Cursor: []byte("2")})
	})
}

// slowRegistry takes a minute to release a lease.
type slowRegistry struct{ leasejob.Registry }

func (slowRegistry) Unlease(ctx context.Context, _ string, _ claim.Fence) error {
	return backoff.Sleep(ctx, time.Minute)
}

func TestReleaseIgnoresCancellationButHonorsItsTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for timeout, want := range map[time.Duration]error{0: nil, time.Hour: nil, time.Second: context.DeadlineExceeded} {
			l := leasejob.Lease{Registry: slowRegistry{}, ReleaseTimeout: timeout}
			if err := l.Release(ctx); !errors.Is(err, want) {
				t.Errorf("ReleaseTimeout %v: got %v, want %v", timeout, err, want)
			}
		}
	})
}
