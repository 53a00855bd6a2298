package tenant

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A rollback restores the registry (the store of tenants and keys) from a backup, and so loses
// recent writes. Backup returns the function that does this. A revision counts the registry's writes.

// readOnly fails every Apply until it is made writable.
type readOnly struct {
	registry.Registry
	writable atomic.Bool
}

func (r *readOnly) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if !r.writable.Load() {
		return registry.Applied{}, storage.ErrUnavailable
	}
	return r.Registry.Apply(ctx, c)
}

// acceptsAfterRestart reports whether a newly started server accepts the key.
func (w *syncFixture) acceptsAfterRestart(text string) bool {
	w.Helper()
	c, err := w.registry.Load(w.Context(), 0)
	if err != nil {
		w.Fatal(err)
	}
	rows := newRows(w, nil)
	rows.Merge(&c)
	_, ok := NewDirectory(rows.Table()).Authenticate(text, time.Now())
	return ok
}

func (w *syncFixture) putTenant(name string, state registry.TenantState, version int64) {
	w.Helper()
	row := tenantRow(1, name, state)
	row.Version = version
	w.apply(registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}})
}

func (w *syncFixture) putKey(key registry.Key) {
	w.Helper()
	w.apply(registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(key)}})
}

// checkStaysRejected tries the key four times a second for 35 s.
func (w *syncFixture) checkStaysRejected(text string) {
	w.Helper()
	for range 4 * 35 {
		if w.wait(time.Second / 4); w.accepts(text) {
			w.Fatal("the key is accepted again")
		}
	}
}

// The server remembers the revocation, and writes it back once the registry accepts writes.
func TestRevocationSurvivesRollback(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*syncFixture, registry.Key){
		"revoked": (*syncFixture).revoke,
		"deleted": func(w *syncFixture, k registry.Key) {
			w.apply(registry.Change{Keys: []registry.Write[registry.Key]{registry.Delete(k)}})
		},
		"rotated": func(w *syncFixture, k registry.Key) {
			k.Expires = claim.FromTime(time.Now())
			w.putKey(k)
		},
		"tenant deleting": func(w *syncFixture, _ registry.Key) { w.putTenant("shop", registry.TenantDeleting, 1) },
		"tenant deleted":  func(w *syncFixture, _ registry.Key) { w.putTenant("shop", registry.TenantDeleted, 1) },
	} {
		// The revision ends up below, at and above the one that the server knows.
		for writes := range int64(3) {
			t.Run(fmt.Sprintf("%s/%d writes since", name, writes), func(t *testing.T) {
				t.Parallel()
				store := &readOnly{}
				withSyncer(t, func(w *syncFixture, cfg *SyncConfig) { store.Registry, cfg.Registry = w.registry, store }, func(w *syncFixture) {
					text, key := w.addShop()
					otherText, other := newKeyRow(0, "read")
					w.putKey(other)
					rollBack := w.registry.Backup()
					w.wait(1500 * time.Millisecond)
					end(w, key)
					w.wait(time.Second)

					rollBack()
					for n := range writes {
						w.putTenant("shop", active, 1+n)
					}
					w.checkStaysRejected(text)
					if !w.acceptsAfterRestart(text) {
						w.Fatal("the rollback did not lose the revocation")
					}

					store.writable.Store(true)
					newText, created := newKeyRow(1, "claim")
					w.putKey(created)
					w.checkStaysRejected(text)
					if w.acceptsAfterRestart(text) {
						w.Error("the revocation was not written back")
					}
					if !w.accepts(otherText) || !w.accepts(newText) {
						w.Errorf("unrelated key accepted = %v, new key accepted = %v; want both", w.accepts(otherText), w.accepts(newText))
					}
				})
			})
		}
	}
}

// A rotated key stays valid for an overlap, here a minute. A rollback must neither end nor extend it.
func TestRollbackKeepsRotationOverlap(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		text, key := w.addShop()
		rollBack := w.registry.Backup()
		key.Expires = claim.FromTime(time.Now().Add(time.Minute))
		w.putKey(key)
		w.wait(1500 * time.Millisecond)
		rollBack()
		w.wait(time.Second)
		rollBack() // loses the write-back before a Load has seen it
		w.wait(10 * time.Second)
		if !w.accepts(text) || !w.acceptsAfterRestart(text) {
			w.Error("the key is rejected during its overlap")
		}
		if w.wait(time.Minute); w.accepts(text) || w.acceptsAfterRestart(text) {
			w.Error("the key is accepted after its overlap")
		}
	})
}

// A tenant that gets the ID of a lost one inherits neither its keys nor its deletion.
func TestReusedTenantIDInheritsNothingAfterARollback(t *testing.T) {
	t.Parallel()
	for _, state := range []registry.TenantState{active, registry.TenantDeleting} {
		withRestoreFixture(t, 1, func(h *restoreFixture) {
			rollBack := h.registry.Backup()
			lostText, _ := h.addShop()
			h.putTenant("shop", state, 1)
			h.wait(1500 * time.Millisecond)
			rollBack()
			h.writeJobs(2)
			h.putTenant("bank", active, 0)
			text, key := newKeyRow(1, "claim")
			h.putKey(key)
			h.wait(time.Second / 2)
			h.checkStaysRejected(lostText)
			if !h.accepts(text) {
				h.Error("the new tenant's key is rejected")
			}
		})
	}
}

// Administration reads through a reader. With a stale row it would report a key
// as already revoked and write nothing.
func TestReaderNoticesRollbackHiddenByJobs(t *testing.T) {
	t.Parallel()
	withRestoreFixture(t, 1, func(h *restoreFixture) {
		h.stop()
		_, key := h.addShop()
		rollBack := h.registry.Backup()
		h.revoke(key)
		h.poll()
		rollBack()
		h.writeJobs(2)
		if h.poll(); !h.polled.accepts(key.ID) {
			h.Error("the reader still has the lost row")
		}
	})
}
