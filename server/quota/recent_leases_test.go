package quota

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// laggingStore reports counts that are one second old. It has five live leases from
// granted until ended.
type laggingStore struct{ granted, ended time.Time }

func (s laggingStore) Tally(_ context.Context, step storage.TenantStep) (storage.Tallied, error) {
	out := storage.Tallied{Now: claim.FromTime(time.Now()), Lag: time.Second}
	if at := time.Now().Add(-out.Lag); step.Unfinished && at.After(s.granted) && at.Before(s.ended) {
		out.Counts = map[string]storage.Counts{"c": {Live: 5}}
	}
	return out, nil
}

// The server notes a change at once. A stale count from the store must not undo it.
func TestLaggingCountKeepsRecentChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		store := laggingStore{granted: time.Now().Add(5050 * time.Millisecond), ended: time.Now().Add(15050 * time.Millisecond)}
		a := w.startWithConfig(CensusConfig{Tenants: w.tenants, Owner: "a", Registry: w, Store: store})
		for _, change := range []struct {
			at          time.Time
			delta, want int64
		}{{store.granted, 5, 5}, {store.ended, -5, 0}} {
			time.Sleep(time.Until(change.at))
			a.quotas.Note(1, Delta{Live: change.delta})
			for range 5 {
				time.Sleep(400 * time.Millisecond)
				if err := a.countUnfinished(t.Context(), 1); err != nil || a.usage().Live != change.want {
					t.Errorf("%v after a change by %d: %d live leases (error %v), want %d", time.Since(change.at), change.delta, a.usage().Live, err, change.want)
				}
			}
		}
	})
}

// laggingInDoubtStore reports counts that are one second old. It has three claims in
// doubt (their leases expired, and they await an operator). One is resolved at the given time.
type laggingInDoubtStore struct{ resolved time.Time }

func (s laggingInDoubtStore) Tally(context.Context, storage.TenantStep) (storage.Tallied, error) {
	counts := storage.Counts{InDoubt: 3}
	if time.Since(s.resolved) > time.Second {
		counts.InDoubt--
	}
	return storage.Tallied{Now: claim.FromTime(time.Now()), Lag: time.Second, Counts: map[string]storage.Counts{"c": counts}}, nil
}

func TestLaggingCountDoesNotBringBackAResolvedClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newCluster(t, 1)
		store := laggingInDoubtStore{resolved: time.Now().Add(5050 * time.Millisecond)}
		a := w.startWithConfig(CensusConfig{Tenants: w.tenants, Owner: "a", Registry: w, Store: store})
		time.Sleep(time.Until(store.resolved))
		a.quotas.Note(1, Delta{InDoubt: -1})
		for range 5 {
			time.Sleep(400 * time.Millisecond)
			if err := a.countUnfinished(t.Context(), 1); err != nil || a.usage().InDoubt != 2 {
				t.Errorf("%v after the resolution: %d in doubt (error %v), want 2", time.Since(store.resolved), a.usage().InDoubt, err)
			}
		}
	})
}
