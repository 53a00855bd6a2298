package tenant

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

func TestCatchUpFindsANewKey(t *testing.T) {
	t.Parallel()
	inWorld(t, nil, func(w *world) {
		w.shop()
		// A Load that has already read the registry must not satisfy the call.
		w.registry.set(func() { w.registry.mu.withRestore = 20 * time.Millisecond })
		w.wait(10 * time.Millisecond)
		for range 30 {
			text, key := stored(1, "claim")
			w.putKey(key)
			began := time.Now()
			if !w.dir.MayBeNew(text, began) {
				w.Fatal("the key does not count as possibly new")
			}
			if err := w.sync.CatchUp(w.Context()); err != nil || !w.in(text) {
				w.Fatalf("error %v, accepted %v", err, w.in(text))
			}
			if waited := time.Since(began); waited > 2*catchUpInterval {
				w.Fatalf("waited %v", waited)
			}
		}
	})
}

func TestCatchUpBoundsItsCost(t *testing.T) {
	t.Parallel()
	inWorld(t, nil, func(w *world) {
		w.shop()
		w.wait(2 * time.Second)
		before, end := w.registry.asked(), time.Now().Add(10*time.Second)
		var callers sync.WaitGroup
		for i := range 20 {
			callers.Go(func() {
				for time.Now().Before(end) {
					if err := errors.Join(w.sync.CatchUp(w.Context()), pause(w.Context(), time.Duration(i+1)*time.Millisecond)); err != nil {
						w.Error(err)
					}
				}
			})
		}
		callers.Wait()
		if loads := w.registry.asked() - before; loads > 110 {
			w.Errorf("%d Loads in 10 s", loads)
		}

		w.registry.set(func() { w.registry.mu.broken = storage.ErrUnavailable })
		if err := w.sync.CatchUp(w.Context()); !errors.Is(err, storage.ErrUnavailable) {
			w.Errorf("during an outage: %v", err)
		}
		w.registry.set(func() { w.registry.mu.before = time.Hour })
		for range catchUpWaitersMax {
			callers.Go(func() {
				if err := w.sync.CatchUp(w.Context()); !errors.Is(err, context.DeadlineExceeded) {
					w.Errorf("with a stalled store: %v", err)
				}
			})
		}
		w.wait(time.Millisecond)
		if err := w.sync.CatchUp(w.Context()); !errors.Is(err, errTooManyWaiters) {
			w.Errorf("beyond the limit on waiters: %v", err)
		}
		callers.Wait()
	})
}

func TestMalformedAndRevokedKeysAreNotNew(t *testing.T) {
	t.Parallel()
	inWorld(t, nil, func(w *world) {
		text, key := w.shop()
		w.revoke(key)
		w.wait(2 * time.Second)
		for _, credential := range []string{"", text[:len(text)-1], text} {
			if w.dir.MayBeNew(credential, time.Now()) {
				w.Errorf("%q would wait for a Load", credential)
			}
		}
	})
}

func TestDeletedKeysAreForgottenOldestFirst(t *testing.T) {
	t.Parallel()
	r := newRevocations()
	r.recordKey(&registry.Key{ID: "revoked", Revoked: 1})
	ids := make([]string, deletedKeysMax+1)
	for i := range ids {
		ids[i] = registry.NewID().String()
		for range 2 { // a row can be loaded again
			r.recordKey(&registry.Key{ID: ids[i], Head: registry.Head{Deleted: true, Updated: 1}})
		}
	}
	if r.end(ids[0]).revoked != 0 || r.end(ids[1]).revoked == 0 || r.end("revoked").revoked == 0 || len(r.keys) != deletedKeysMax+1 {
		t.Errorf("%d keys are remembered; the oldest: %v, %v, %v", len(r.keys), r.end("revoked"), r.end(ids[0]), r.end(ids[1]))
	}
}
