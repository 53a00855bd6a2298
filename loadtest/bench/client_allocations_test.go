package main

import (
	"context"
	"net/http/httptest"
	"testing"

	"github.com/warifu/warifu/loadtest/measure"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/storage/pebble"
)

// TestSmokeDo: the roles that use Do against a server in this process. Children count for
// themselves, and a Do does more than its claim.
func TestSmokeDo(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	const callers, keys = 8, 200
	err := withStore(t.Context(), &job{Dir: t.TempDir()}, func(ctx context.Context, store *pebble.Store) error {
		handler, key, end, err := startInProcessServer(ctx, store)
		if err != nil {
			return err
		}
		srv := httptest.NewServer(handler)
		defer srv.Close()
		ours := target{url: srv.URL, key: key}
		do := ours.job("whole-sdk", callers)
		do.Seconds = 0.1
		s, err := do.do(ctx)
		if err != nil || s.Ops == 0 || s.Extra[totalCompletions] < float64(s.Ops) {
			t.Errorf("Do: %+v, %v", s, err)
		}
		count := func(role string, callers int, run func(*job) (measure.Sample, error)) float64 {
			j := ours.job(role, callers)
			j.Keys = keys
			s, err := run(&j)
			if err != nil || s.Ops != keys || s.Extra[clientAllocs] < 1 || s.Extra[clientBytes] < 16 {
				t.Errorf("%s: %+v, %v", role, s, err)
			}
			return s.Extra[clientAllocs]
		}
		here := func(j *job) (measure.Sample, error) { return j.do(ctx) } // what others allocate counts too
		child := func(j *job) (measure.Sample, error) { return j.run(ctx) }
		count(roleClientComplete, callers, here)
		// Concurrent callers share requests, so their allocations depend on scheduling.
		if one, whole := count(roleClientClaim, 1, child), count(roleClientDo, 1, child); whole < 1.5*one {
			t.Errorf("%.1f allocations for Do, %.1f for its claim alone", whole, one)
		}
		return end()
	})
	if err != nil {
		t.Error(err)
	}
}

// TestWhatIsDoneOnceIsNoFreshEvent: a side that were answered with duplicates would
// measure replays.
func TestWhatIsDoneOnceIsNoFreshEvent(t *testing.T) {
	t.Parallel()
	err := withStore(t.Context(), &job{Dir: t.TempDir()}, func(ctx context.Context, store *pebble.Store) error {
		handler, key, end, err := startInProcessServer(ctx, store)
		if err != nil {
			return err
		}
		srv := httptest.NewServer(handler)
		defer srv.Close()
		client, err := warifu.New(srv.URL, warifu.WithAPIKey(key))
		if err != nil {
			return err
		}
		e := newEventGenerator().event(0)
		if err := doEvent(ctx, client, e); err != nil {
			t.Error(err)
		}
		for name, op := range map[string]func(context.Context, *warifu.Client, warifu.Event) error{
			"Claim": claimEvent, "Claim + Complete": claimAndCompleteEvent, "Do": doEvent,
		} {
			if err := op(ctx, client, e); err == nil {
				t.Errorf("%s took a repeated event for a fresh one", name)
			}
		}
		if err := client.Close(); err != nil {
			t.Error(err)
		}
		return end()
	})
	if err != nil {
		t.Error(err)
	}
}
