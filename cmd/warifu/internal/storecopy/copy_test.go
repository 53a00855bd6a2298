package storecopy

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/transfer"
)

// A copy moves a whole store, and records its progress in a mark in each store so that it can resume.
// It locks the target and then the source against servers, imports batches, verifies both, raises the
// target's fencing tokens (Advance), marks the source Sent, and unlocks the target.

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func wantCopyError(t *testing.T, from, to *testStore, want error, changes ...func(*Copy)) {
	t.Helper()
	_, err := runCopy(t, from, to, changes...)
	wantError(t, err, want)
}

func TestCopyTransfersAllDataAndLocksTheSource(t *testing.T) {
	t.Parallel()
	forEachDriverPair(t, func(t *testing.T, from, to *testStore) { //nolint:thelper // a subtest
		from.fill(t, transfer.BatchItems)
		want := from.contents(t)
		result := must(runCopy(t, from, to))
		// fill adds 8 records in special states to the completed ones. Its registry has 8 rows (a tenant, a
		// deleted tenant, a consumer, a key, a finding, a job, a document and a mark), and 2 + 200 audit entries.
		if v := result.Verified; v.Records != transfer.BatchItems+8 || v.RegistryRows != 8 || v.AuditEntries != 202 || v.KeyUses != 1 || v.Notes != 1 ||
			v.ActivityRows <= transfer.BatchItems {
			t.Errorf("verified = %+v, want the counts of everything that fill stored", v)
		}
		if !from.locked(t) {
			t.Error("the source is not locked after the copy")
		}
		to.wantContents(t, want)
		to.withServerStore(t, func(s serverStore) {
			wantRegistryIndexes(t, s.Registry())
			wantRecordIndexes(t, s, to)
		})
	})
}

// wantRegistryIndexes checks that the copied registry (tenants, keys and audit log) still recognizes a
// resent change and enforces unique names and increasing IDs. fill applied 2 changes, and created
// tenant 1 ("shop") and the now deleted tenant 9 ("gone").
func wantRegistryIndexes(t *testing.T, r registry.Registry) {
	t.Helper()
	ctx := t.Context()
	if again := must(r.Apply(ctx, firstChange)); again.Revision != 1 {
		t.Errorf("a resent change returned %+v, want its original revision 1", again)
	}
	create := func(id claim.TenantID, name string) (registry.Applied, error) {
		return r.Apply(ctx, registry.Change{
			ID: registry.NewID(), Audit: firstChange.Audit,
			Tenants: []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: id, Name: name, State: registry.TenantActive})},
		})
	}
	_, err := create(10, "shop")
	wantError(t, err, registry.ErrConflict)
	_, err = create(5, "below")
	if err == nil {
		t.Error("a tenant ID below a deleted one was accepted, want an error")
	}
	if next := must(create(10, "gone")); next.Revision != 3 {
		t.Errorf("the next revision is %d, want 3", next.Revision)
	}
	if leases := must(r.Leases(ctx)).Leases; len(leases) > 0 {
		t.Errorf("leases were copied: %+v", leases)
	}
}

// wantRecordIndexes checks that the copied records are found by state, by expired lease and by expiry.
// fill named each special record after its state.
func wantRecordIndexes(t *testing.T, s serverStore, p *testStore) {
	t.Helper()
	ctx := t.Context()
	states := []claim.State{claim.InProgress, claim.Released, claim.InDoubt, claim.Forgotten}
	var listed []string
	for _, r := range must(s.List(ctx, storage.List{Tenant: 1, States: states, Limit: 10})).Records {
		listed = append(listed, r.Key.EventID+" "+r.State.String())
	}
	if want := []string{"forgotten FORGOTTEN", "in doubt IN_DOUBT", "overdue IN_PROGRESS", "released RELEASED", "taken over IN_PROGRESS"}; !slices.Equal(listed, want) {
		t.Errorf("listed %q, want %q", listed, want)
	}
	overdue := 0
	for shard := range must(s.Stats(ctx)).Shards {
		overdue += len(must(s.Lapsed(ctx, storage.LapseStep{Shard: shard, Limit: 10})).Records)
	}
	// After 100 hours, the sweep keeps only the 3 records that wait for an operator: "in doubt", "overdue" and the half-done "released".
	p.clock.Advance(100 * time.Hour)
	if swept := sweep(ctx, s); overdue != 1 || swept != transfer.BatchItems+5 {
		t.Errorf("the lease monitor found %d records and the sweep deleted %d, want 1 and all but 3", overdue, swept)
	}
}

func sweep(ctx context.Context, s serverStore) (deleted int) {
	for shard := range must(s.Stats(ctx)).Shards {
		for step := (storage.Sweep{Shard: shard, Limit: storage.SweepLimitMax}); ; {
			swept := must(s.Sweep(ctx, step))
			deleted += swept.Deleted
			if step.Cursor = swept.Cursor; step.Cursor == nil {
				break
			}
		}
	}
	return deleted
}

// The target's clock is a year behind, and the largest fence belongs to a record
// that the source has swept.
func TestFencesKeepIncreasing(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	forEachDriverPair(t, func(t *testing.T, from, to *testStore) { //nolint:thelper // a subtest
		var last claim.Fence
		claimAndSweep := func(p *testStore) {
			p.withServerStore(t, func(s serverStore) {
				r := grant(t.Context(), s, request("swept"))
				if r.Fence <= last {
					t.Errorf("fence = %d, want more than %d", r.Fence, last)
				}
				last = r.Fence
				p.clock.Set(r.ExpiresAt.Std().Add(2 * claim.SweepGrace))
				if sweep(t.Context(), s) != 1 {
					t.Fatal("the record was not swept")
				}
			})
		}
		from.withServerStore(t, func(s serverStore) { addRegistry(t, s.Registry(), from.clock) })
		from.clock.Advance(year)
		claimAndSweep(from)
		if behind := must(runCopy(t, from, to)).ClockBehind; behind < year {
			t.Errorf("ClockBehind = %v, want at least a year", behind)
		}
		claimAndSweep(to)
		claimAndSweep(to)
		third := newTestStore(t, "sql")
		must(runCopy(t, to, third))
		claimAndSweep(third)
	})
}

func TestEmbeddedTargetKeepsTheSourcesTime(t *testing.T) {
	t.Parallel()
	from, to := newTestStore(t, "embedded"), newTestStore(t, "embedded")
	from.fill(t, 0)
	from.clock.Advance(time.Hour)
	must(runCopy(t, from, to))
	to.withServerStore(t, func(s serverStore) {
		if got := grant(t.Context(), s, request("new")).GrantedAt; got != claim.FromTime(from.clock.Now()) {
			t.Errorf("granted at %v, but the source had reached %v", got.Std(), from.clock.Now())
		}
	})
}

var errKilled = errors.New("killed")

// killableStore fails with errKilled after a number of writes to either store.
type killableStore struct {
	transfer.Store
	writesLeft *int
}

func (m killableStore) countWrite(err error) error {
	if *m.writesLeft--; err == nil && *m.writesLeft == 0 {
		return errKilled
	}
	return err
}

func (m killableStore) Import(ctx context.Context, b *transfer.Batch, was, next []byte) error {
	return m.countWrite(m.Store.Import(ctx, b, was, next))
}

func (m killableStore) SetMark(ctx context.Context, was, next []byte, locked bool) error {
	return m.countWrite(m.Store.SetMark(ctx, was, next, locked))
}

func (m killableStore) Advance(ctx context.Context, c transfer.Clock) error {
	return m.countWrite(m.Store.Advance(ctx, c))
}

func killAfter(writes int) func(*Copy) {
	return func(c *Copy) {
		c.From.Store, c.To.Store = killableStore{c.From.Store, &writes}, killableStore{c.To.Store, &writes}
	}
}

func (p *testStore) copyMark(t *testing.T) (m Mark) {
	t.Helper()
	check(t, p.withCopyStore(t, func(s *Store) (err error) {
		m, _, err = s.Status(t.Context())
		return err
	}))
	return m
}

// Each run first writes both marks, so a third write advances the copy by one
// batch. Every write is thus once the last of its run.
func TestCopyResumesAfterEveryWrite(t *testing.T) {
	t.Parallel()
	forEachDriverPair(t, func(t *testing.T, from, to *testStore) { //nolint:thelper // a subtest
		from.fill(t, transfer.BatchItems)
		want := from.contents(t)
		wantCopyError(t, from, to, errKilled, killAfter(1))
		if from.locked(t) || !to.locked(t) {
			t.Fatal("only the target should be locked")
		}
		kill := func(writes int) {
			t.Helper()
			wantCopyError(t, from, to, errKilled, killAfter(writes))
			if !from.locked(t) || !to.locked(t) {
				t.Fatalf("want both stores locked; the target's mark is %+v", to.copyMark(t))
			}
		}
		kill(2)
		for to.copyMark(t).Records < transfer.BatchItems+8 {
			kill(3)
		}
		kill(3) // after Advance
		kill(4) // after the source is marked Sent
		for range 2 {
			if result := must(runCopy(t, from, to)); result.Verified != nil || result.ResumedAt != transfer.BatchItems+8 {
				t.Errorf("the last step repeated the copy: %+v", result)
			}
		}
		to.wantContents(t, want)
	})
}

// The proxy loses the response to every commit. As CockroachDB,
// it exercises that dialect's transactions on PostgreSQL.
func TestCopySurvivesLostResponses(t *testing.T) {
	t.Parallel()
	for scheme, announce := range map[string]map[string]string{"postgres": nil, "cockroach": {"crdb_version": "CockroachDB CCL v25.2.3"}} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			from, to := newTestStore(t, "embedded"), newTestStore(t, "sql")
			from.fill(t, 10)
			want := from.contents(t)
			var commits atomic.Int32
			proxy := must(mitm.New(mitm.Config{Upstream: must(url.Parse(to.URL)).Host, Announce: announce, Decide: func(trip mitm.Trip) mitm.Fault {
				if len(trip.SQL) == 1 && strings.EqualFold(trip.SQL[0], "commit") {
					commits.Add(1)
					return mitm.Fault{Kind: mitm.DropAfter}
				}
				return mitm.Fault{}
			}}))
			check(t, proxy.Start(t.Context()))
			defer func() { check(t, proxy.Close()) }()
			viaProxy := *to
			viaProxy.URL = scheme + strings.TrimPrefix(must(proxy.URL(to.URL)), "postgres")
			must(runCopy(t, from, &viaProxy))
			if commits.Load() < 4 {
				t.Errorf("%d commit responses were lost, want at least 4", commits.Load())
			}
			to.wantContents(t, want)
		})
	}
}

// alteringStore changes the batches that a store imports.
type alteringStore struct {
	transfer.Store
	change func(*transfer.Batch)
}

func (a alteringStore) Import(ctx context.Context, b *transfer.Batch, was, next []byte) error {
	a.change(b)
	return a.Store.Import(ctx, b, was, next)
}

func TestVerificationFindsDifferences(t *testing.T) {
	t.Parallel()
	onImport := func(change func(*transfer.Batch)) func(*Copy) {
		return func(c *Copy) { c.To.Store = alteringStore{c.To.Store, change} }
	}
	for name, change := range map[string]func(*Copy){
		"lost record": onImport(func(b *transfer.Batch) { b.Records = b.Records[min(1, len(b.Records)):] }),
		"changed expiry": onImport(func(b *transfer.Batch) {
			for i := range b.Records {
				b.Records[i].ExpiresAt--
			}
		}),
		"lost revision": onImport(func(b *transfer.Batch) { b.Revision = nil }),
		"write to the source": func(c *Copy) {
			c.Progress = func(p Progress) {
				if p.Phase == Copying {
					check(t, c.From.Registry().DropNote(t.Context(), "tenant/1/assigned/x"))
				}
			}
		},
	} {
		from, to := newTestStore(t, "embedded"), newTestStore(t, "embedded")
		from.fill(t, 1)
		if _, err := runCopy(t, from, to, change); !errors.Is(err, ErrMismatch) || !from.locked(t) || !to.locked(t) {
			t.Errorf("%s: error = %v, want ErrMismatch with both stores locked", name, err)
		}
	}
}

func TestBatchesStayWithinTheByteLimit(t *testing.T) {
	t.Parallel()
	forEachDriverPair(t, func(t *testing.T, from, to *testStore) { //nolint:thelper // a subtest
		const records = 2*transfer.BatchBytes/claim.ResultBytesMax + 1
		from.withServerStore(t, func(s serverStore) {
			for i := range records {
				addCompleted(t.Context(), s, string(rune('a'+i)), 1, claim.ResultBytesMax)
			}
		})
		result := must(runCopy(t, from, to, func(c *Copy) {
			c.To.Store = alteringStore{c.To.Store, func(b *transfer.Batch) {
				if size := len(b.Records) * claim.ResultBytesMax; size > transfer.BatchBytes {
					t.Errorf("a batch has %d bytes, want at most transfer.BatchBytes", size)
				}
			}}
		}))
		if got := result.Verified.ResultBytes; got != records*claim.ResultBytesMax {
			t.Errorf("verified %d result bytes, want %d", got, records*claim.ResultBytesMax)
		}
	})
}

func TestCopyThatFailsAPreconditionLocksNeitherStore(t *testing.T) {
	t.Parallel()
	forEachDriverPair(t, func(t *testing.T, from, to *testStore) { //nolint:thelper // a subtest
		wantCopyError(t, from, to, ErrSourceEmpty)
		from.fill(t, 1)
		// One registry lease is enough to make the target non-empty.
		to.withServerStore(t, func(s serverStore) {
			_, _, err := s.Registry().Lease(t.Context(), "sweep/0", "stopped", time.Second)
			check(t, err)
		})
		wantCopyError(t, from, to, ErrTargetNotEmpty)
		wantCopyError(t, to, from, ErrTargetNotEmpty)
		if from.IsSQL() {
			wantCopyError(t, from, from, ErrTargetNotEmpty)
		}
		to.clock.Advance(time.Hour)
		wantCopyError(t, from, to, ErrClockAhead)
		if from.locked(t) || to.locked(t) {
			t.Error("a rejected copy locked a store")
		}
	})
}

// A server writes a heartbeat note to its store. One whose heartbeat is stale is silent, and blocks the
// copy unless IgnoreSilentServers is set.
func TestCopyRefusesRunningServers(t *testing.T) {
	t.Parallel()
	from, to := newTestStore(t, "sql"), newTestStore(t, "sql")
	from.fill(t, 1)
	heartbeat := func(r registry.Registry) {
		check(t, r.PutNote(t.Context(), "server/a", []byte(`{"name":"a"}`), presence.ForgottenAfter))
	}
	ignoreSilent := func(c *Copy) { c.IgnoreSilentServers = true }
	for _, p := range []*testStore{from, to} {
		p.withServerStore(t, func(s serverStore) { heartbeat(s.Registry()) })
		wantCopyError(t, from, to, ErrServersRunning, ignoreSilent)
		p.clock.Advance(presence.SilentAfter)
		wantCopyError(t, from, to, ErrServersRunning)
	}
	wantCopyError(t, from, to, ErrServersRunning, ignoreSilent, func(c *Copy) {
		c.Progress = func(Progress) { heartbeat(c.From.Registry()) } // a silent server comes back
	})
	from.clock.Advance(presence.SilentAfter)
	must(runCopy(t, from, to, ignoreSilent))
}

// Reopen unlocks the source of an unfinished or finished copy, after a confirmation.
func TestReopenUnlocksTheSourceAndCancelsTheCopy(t *testing.T) {
	t.Parallel()
	forEachDriverPair(t, func(t *testing.T, from, to *testStore) { //nolint:thelper // a subtest
		reopen := func(p *testStore, confirmErr error) error {
			return p.withCopyStore(t, func(s *Store) error { return s.Reopen(t.Context(), func(Mark) error { return confirmErr }) })
		}
		from.fill(t, 1)
		want, other := from.contents(t), newTestStore(t, "embedded")
		// While the copy is unfinished, neither store can start another, and the target cannot be reopened.
		wantCopyError(t, from, to, errKilled, killAfter(3))
		wantCopyError(t, from, other, ErrSourceLocked)
		wantCopyError(t, to, other, ErrUnfinished)
		wantError(t, reopen(to, nil), ErrUnfinished)
		if wantError(t, reopen(from, errKilled), errKilled); !from.locked(t) {
			t.Fatal("reopened without confirmation")
		}
		if from.IsSQL() {
			wantError(t, migrateUp(t.Context(), from.URL), storage.ErrCopyLock)
		}
		// Once the source is reopened, the copy cannot resume, but a new one to another store works.
		check(t, reopen(from, nil))
		from.wantContents(t, want)
		wantCopyError(t, from, to, ErrTargetNotEmpty)
		must(runCopy(t, from, other))
		wantCopyError(t, from, newTestStore(t, "embedded"), ErrSourceLocked)
		check(t, reopen(from, nil))
		from.wantContents(t, want)
	})
}

// A process that seemed dead must not write after another has resumed its copy.
func TestResumingStopsTheEarlierRun(t *testing.T) {
	t.Parallel()
	from, to := newTestStore(t, "sql"), newTestStore(t, "sql")
	from.fill(t, 1)
	want := from.contents(t)
	wantCopyError(t, from, to, transfer.ErrMarkChanged, func(c *Copy) {
		c.Progress = func(Progress) { must(runCopy(t, from, to)) }
	})
	to.wantContents(t, want)
}

// Jobs keep their cursors, and start again when a store rejects one. A driver that
// accepted another's cursor would skip records.
func TestDriversRejectEachOthersCursors(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	steps := map[string]func(serverStore, []byte) ([]byte, error){
		"list": func(s serverStore, cursor []byte) ([]byte, error) {
			page, err := s.List(ctx, storage.List{Tenant: 1, Consumer: "orders", Cursor: cursor, Limit: 1})
			return page.Cursor, err
		},
		"tally": func(s serverStore, cursor []byte) ([]byte, error) {
			step, err := s.Tally(ctx, storage.TenantStep{Tenant: 1, Cursor: cursor, Limit: 1})
			return step.Cursor, err
		},
		"purge": func(s serverStore, cursor []byte) ([]byte, error) {
			step, err := s.Purge(ctx, storage.TenantStep{Tenant: 1, Cursor: cursor, Limit: 1})
			return step.Cursor, err
		},
	}
	embedded, sql := newTestStore(t, "embedded"), newTestStore(t, "sql")
	embedded.fill(t, 10)
	sql.fill(t, 10)
	embedded.withServerStore(t, func(a serverStore) {
		sql.withServerStore(t, func(b serverStore) {
			for name, step := range steps {
				for _, pair := range [][2]serverStore{{a, b}, {b, a}} {
					if _, err := step(pair[1], must(step(pair[0], nil))); !errors.Is(err, storage.ErrCursor) {
						t.Errorf("%s: %T given the cursor of %T: error = %v, want ErrCursor", name, pair[1], pair[0], err)
					}
				}
			}
		})
	})
}
