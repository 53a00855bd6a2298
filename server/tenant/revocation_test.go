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

// inAfterRestart reports whether a newly started server accepts the key.
func (w *world) inAfterRestart(text string) bool {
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

func (w *world) putTenant(name string, state registry.TenantState, version int64) {
	w.Helper()
	row := team(1, name, state)
	row.Version = version
	w.apply(registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}})
}

func (w *world) putKey(key registry.Key) {
	w.Helper()
	w.apply(registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(key)}})
}

func (w *world) staysRejected(text string) {
	w.Helper()
	for range 4 * 35 {
		if w.wait(time.Second / 4); w.in(text) {
			w.Fatal("the key is accepted again")
		}
	}
}

func TestRevocationSurvivesRollback(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*world, registry.Key){
		"revoked": (*world).revoke,
		"deleted": func(w *world, k registry.Key) {
			w.apply(registry.Change{Keys: []registry.Write[registry.Key]{registry.Delete(k)}})
		},
		"rotated": func(w *world, k registry.Key) {
			k.Expires = claim.FromTime(time.Now())
			w.putKey(k)
		},
		"tenant deleting": func(w *world, _ registry.Key) { w.putTenant("shop", registry.TenantDeleting, 1) },
		"tenant deleted":  func(w *world, _ registry.Key) { w.putTenant("shop", registry.TenantDeleted, 1) },
	} {
		// The revision ends up below, at and above the one that the server knows.
		for writes := range int64(3) {
			t.Run(fmt.Sprintf("%s/%d writes since", name, writes), func(t *testing.T) {
				t.Parallel()
				store := &readOnly{}
				inWorld(t, func(w *world, cfg *SyncConfig) { store.Registry, cfg.Registry = w.registry, store }, func(w *world) {
					text, key := w.shop()
					otherText, other := stored(0, "read")
					w.putKey(other)
					rollBack := w.registry.Backup()
					w.wait(1500 * time.Millisecond)
					end(w, key)
					w.wait(time.Second)

					rollBack()
					for n := range writes {
						w.putTenant("shop", active, 1+n)
					}
					w.staysRejected(text)
					if !w.inAfterRestart(text) {
						w.Fatal("the rollback did not lose the revocation")
					}

					store.writable.Store(true)
					newText, created := stored(1, "claim")
					w.putKey(created)
					w.staysRejected(text)
					if w.inAfterRestart(text) {
						w.Error("the revocation was not written back")
					}
					if !w.in(otherText) || !w.in(newText) {
						w.Errorf("unrelated key accepted: %v, new key accepted: %v", w.in(otherText), w.in(newText))
					}
				})
			})
		}
	}
}

func TestRollbackKeepsRotationOverlap(t *testing.T) {
	t.Parallel()
	inWorld(t, nil, func(w *world) {
		text, key := w.shop()
		rollBack := w.registry.Backup()
		key.Expires = claim.FromTime(time.Now().Add(time.Minute))
		w.putKey(key)
		w.wait(1500 * time.Millisecond)
		rollBack()
		w.wait(time.Second)
		rollBack() // loses the write-back before a Load has seen it
		w.wait(10 * time.Second)
		if !w.in(text) || !w.inAfterRestart(text) {
			w.Error("the key is rejected during its overlap")
		}
		if w.wait(time.Minute); w.in(text) || w.inAfterRestart(text) {
			w.Error("the key is accepted after its overlap")
		}
	})
}

// A tenant that gets the ID of a lost one inherits neither its keys nor its deletion.
func TestRollbackReusesTenantID(t *testing.T) {
	t.Parallel()
	for _, state := range []registry.TenantState{active, registry.TenantDeleting} {
		inHistory(t, 1, func(h *history) {
			rollBack := h.registry.Backup()
			lostText, _ := h.shop()
			h.putTenant("shop", state, 1)
			h.wait(1500 * time.Millisecond)
			rollBack()
			h.job(2)
			h.putTenant("bank", active, 0)
			text, key := stored(1, "claim")
			h.putKey(key)
			h.wait(time.Second / 2)
			h.staysRejected(lostText)
			if !h.in(text) {
				h.Error("the new tenant's key is rejected")
			}
		})
	}
}

// Administration reads through a reader. With a stale row it would report a key
// as already revoked and write nothing.
func TestReaderNoticesRollbackHiddenByJobs(t *testing.T) {
	t.Parallel()
	inHistory(t, 1, func(h *history) {
		h.stop()
		_, key := h.shop()
		rollBack := h.registry.Backup()
		h.revoke(key)
		h.read()
		rollBack()
		h.job(2)
		if h.read(); !h.reads.has(key.ID) {
			h.Error("the reader still has the lost row")
		}
	})
}
