package pebble

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// renameRace races the alias "new" of the consumer "old" with claims that do not know it.
type renameRace struct {
	*Store
	t *testing.T
}

func newRenameRace(t *testing.T) renameRace {
	t.Helper()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: time.Now, NoFilter: true}) // every insert then reads the engine
	applyAudited(t, s, registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 1, Name: "t", State: registry.TenantActive})}})
	return renameRace{s, t}
}

func (r renameRace) put(row registry.Consumer) error {
	row.Tenant, row.Name = 1, "new"
	_, err := r.Registry().Apply(r.t.Context(), registry.Change{
		ID: registry.NewID(), Consumers: []registry.Write[registry.Consumer]{registry.Put(row)}, Audit: []registry.AuditEntry{{Actor: "test", Action: "test"}},
	})
	return err
}

func (r renameRace) rename() error { return r.put(registry.Consumer{AliasOf: "old"}) }

// wantClaim claims an event under the name "new", which the server resolved to stored.
func (r renameRace) wantClaim(stored, event string, want error) {
	r.t.Helper()
	req := testRequest(event, claim.AttemptID{1})
	req.Key.Consumer, req.Basis = stored, &claim.Basis{Consumer: "new"}
	found, err := r.InsertOrGet(r.t.Context(), []claim.Request{req})
	must(r.t, err)
	if f := found[0]; !errors.Is(f.Err, want) || (f.Record.State == claim.InProgress) != (want == nil) {
		r.t.Errorf("claim under %s = %v, %v; want error %v", stored, f.Record.State, f.Err, want)
	}
}

func TestRenameAfterTheFirstClaimIsRefused(t *testing.T) {
	t.Parallel()
	for _, flush := range []bool{false, true} {
		r := newRenameRace(t)
		r.wantClaim("new", "first", nil)
		if flush {
			flushAll(t, r.Store)
		}
		if err := r.rename(); !errors.Is(err, registry.ErrHasRecords) {
			t.Errorf("rename = %v, want ErrHasRecords", err)
		}
		r.wantClaim("new", "second", nil)
	}
}

func TestFirstClaimDuringARenameIsOutdated(t *testing.T) {
	t.Parallel()
	r, raced := newRenameRace(t), false
	r.recentWrites.aliases.searched = func() {
		raced = true
		r.wantClaim("new", "e", storage.ErrOutdated)
	}
	if err := r.rename(); err != nil || !raced {
		t.Fatalf("rename = %v, raced = %v; want a success that raced", err, raced)
	}
	r.wantClaim("old", "e", nil)
}

func TestRenameDuringTheFirstClaimOutdatesIt(t *testing.T) {
	t.Parallel()
	r := newRenameRace(t)
	interleave(r.Store, func() { must(t, r.rename()) })
	r.wantClaim("new", "e", storage.ErrOutdated)
	r.wantClaim("old", "e", nil)
}

func TestClaimThroughAnAliasThatBecameAConsumerIsOutdated(t *testing.T) {
	t.Parallel()
	r := newRenameRace(t)
	must(t, r.rename())
	must(t, r.put(registry.Consumer{Version: 1}))
	r.wantClaim("old", "e", storage.ErrOutdated)
	r.wantClaim("new", "e", nil)
}
