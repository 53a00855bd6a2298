package storecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/migrate"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
	"github.com/warifu/warifu/storage/transfer"
)

func TestMain(m *testing.M) { os.Exit(testdb.Run(m)) }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// must returns v, or fails the test by a panic.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// testStore is the location of an embedded or SQL store, with its own fake clock.
type testStore struct {
	config.Target
	disk  *crashdisk.Disk
	clock *storagetest.Clock
}

func newTestStore(t testing.TB, driver string) *testStore {
	t.Helper()
	p := &testStore{clock: storagetest.NewClock(time.Now())}
	if driver == "embedded" {
		p.Dir, p.disk = "store", crashdisk.New()
		return p
	}
	p.URL = testdb.Schema(t)
	check(t, migrateUp(t.Context(), p.URL))
	return p
}

func migrateUp(ctx context.Context, url string) error {
	pool := must(sqlstore.NewMaintenancePool(ctx, sqlstore.Config{URL: url}))
	defer pool.Close()
	_, err := must(migrate.New(migrate.Config{DB: pool, Steps: must(stores.SchemaSteps(url))})).Up(ctx)
	return err
}

// forEachDriverPair runs test for each pair of drivers.
func forEachDriverPair(t *testing.T, test func(t *testing.T, from, to *testStore)) {
	t.Helper()
	for _, from := range []string{"embedded", "sql"} {
		for _, to := range []string{"embedded", "sql"} {
			t.Run(from+" to "+to, func(t *testing.T) {
				t.Parallel()
				test(t, newTestStore(t, from), newTestStore(t, to))
			})
		}
	}
}

func (p *testStore) embeddedConfig() pebble.Config {
	return pebble.Config{Dir: p.Dir, FS: p.disk, Clock: p.clock.Now, MemTableBytes: 1 << 20, LogSegmentBytes: 1 << 20, FilterKeysMin: 1 << 12}
}

func (p *testStore) sqlConfig() sqlstore.Config {
	const timeout = time.Minute
	return sqlstore.Config{
		URL: p.URL, Clock: p.clock.Now, Conns: 1, SweepConns: 1,
		CallTimeout: timeout, AcquireTimeout: timeout, LockTimeout: timeout, ConnectTimeout: timeout,
	}
}

// serverStore is a store as a server uses it.
type serverStore interface {
	storage.Store
	Registry() registry.Registry
	Activity() activity.Store
}

// open opens the store as a server does.
func (p *testStore) open(ctx context.Context) (serverStore, error) {
	if !p.IsSQL() {
		s, err := pebble.Open(p.embeddedConfig())
		if err != nil {
			return nil, err
		}
		return s, s.RebuildFilter(ctx)
	}
	if err := stores.CheckSchema(ctx, p.sqlConfig()); err != nil {
		return nil, err
	}
	return sqlstore.Open(ctx, p.sqlConfig())
}

func (p *testStore) withServerStore(t testing.TB, use func(serverStore)) {
	t.Helper()
	s, err := p.open(t.Context())
	check(t, err)
	defer func() { check(t, s.Close()) }()
	use(s)
}

// locked reports whether a copy's lock prevents a server from opening the store.
func (p *testStore) locked(t *testing.T) bool {
	t.Helper()
	s, err := p.open(t.Context())
	if errors.Is(err, storage.ErrCopyLock) {
		return true
	}
	check(t, err)
	check(t, s.Close())
	return false
}

// withCopyStore opens the store for a copy. An embedded store then suffers a simulated power loss.
func (p *testStore) withCopyStore(t testing.TB, use func(*Store) error) error {
	t.Helper()
	var s transfer.Store
	if p.IsSQL() {
		s = sqlstore.CopyStore{Store: must(sqlstore.Open(t.Context(), p.sqlConfig()))}
	} else {
		s = must(pebble.OpenCopy(p.embeddedConfig()))
	}
	err := use(&Store{Store: s, Location: p.Target})
	if !p.IsSQL() {
		p.disk = p.disk.CrashClone(vfs.CrashCloneCfg{})
	}
	check(t, s.Close())
	return err
}

// runCopy runs a copy once. Each change can alter it first.
func runCopy(t testing.TB, from, to *testStore, changes ...func(*Copy)) (result Result, err error) {
	t.Helper()
	err = from.withCopyStore(t, func(source *Store) error {
		return to.withCopyStore(t, func(target *Store) error {
			c := &Copy{From: source, To: target, Progress: func(Progress) {}}
			for _, change := range changes {
				change(c)
			}
			result, err = c.Run(t.Context())
			return err
		})
	})
	return result, err
}

func request(event string) claim.Request {
	return claim.Request{
		Key: claim.Key{Tenant: 1, Consumer: "orders", EventID: event}, Attempt: claim.AttemptID(registry.NewID()),
		Lease: time.Minute, Policy: claim.DefaultPolicy(), InsertBefore: claim.Never,
		Digests: []claim.Digest{{Scheme: "sha256", Value: bytes.Repeat([]byte{7}, 32)}},
	}
}

func completion(size int) *claim.Completion {
	return new(claim.Completion{Outcome: claim.Succeeded, Body: bytes.Repeat([]byte{0xfe}, size)}.Summed())
}

// onlyRecord returns the record of a call with one item.
func onlyRecord(found []storage.Found, err error) claim.Record {
	return must(must(found, err)[0].Record, found[0].Err)
}

func grant(ctx context.Context, s serverStore, r claim.Request) claim.Record {
	return onlyRecord(s.InsertOrGet(ctx, []claim.Request{r}))
}

// addCompleted stores n completed records with results of the given size.
func addCompleted(ctx context.Context, s serverStore, prefix string, n, size int) {
	for first := 0; first < n; first += claim.BatchItemsMax {
		var reqs []claim.Request
		for i := first; i < min(n, first+claim.BatchItemsMax); i++ {
			r := request(fmt.Sprint(prefix, i))
			r.Record = completion(size)
			reqs = append(reqs, r)
		}
		must(s.InsertOrGet(ctx, reqs))
	}
}

// addEveryState stores records in every state, and with every optional field.
func addEveryState(ctx context.Context, s serverStore, clock *storagetest.Clock) {
	// end completes or releases a grant. held claims under the HOLD policy, so that an expired lease
	// puts the event in doubt instead of allowing a takeover.
	end := func(r claim.Record, kind claim.TransitionKind, c *claim.Completion) claim.Record {
		return onlyRecord(s.Transition(ctx, []claim.Transition{{Kind: kind, Key: r.Key, Attempt: r.AttemptID, Fence: r.Fence, Completion: c}}))
	}
	swap := func(kind claim.SwapKind, r claim.Record, next *claim.Request) {
		onlyRecord(s.Replace(ctx, []claim.Swap{claim.NewSwap(kind, &r, next)}))
	}
	held := func(event string) claim.Record {
		r := request(event)
		r.Policy.Hold, r.Policy.AttemptsMax = true, 3
		return grant(ctx, s, r)
	}
	rich := request(strings.Repeat("é<\x01", claim.EventIDBytesMax/4))
	rich.Key.Tenant, rich.EventTime, rich.Digests = 2, claim.FromTime(clock.Now().Add(-time.Minute)), nil
	body := completion(claim.ResultBytesMax)
	body.Outcome, body.ContentType, body.Metadata = claim.Rejected, "text/plain", []claim.Pair{{Name: "a", Value: "b"}}
	body.Sum[0]++ // as with a ciphertext, the sum is not that of the body
	end(grant(ctx, s, rich), claim.Complete, body)
	end(grant(ctx, s, request("empty")), claim.Complete, completion(0))
	end(grant(ctx, s, request("omitted")), claim.Complete, completion(9).Without(claim.TooLarge))
	swap(claim.Forget, end(grant(ctx, s, request("forgotten")), claim.Complete, completion(5000)), nil)
	failed := grant(ctx, s, request("released"))
	step := &claim.StepChange{Reports: []claim.StepReport{{Name: "charge", Status: claim.StepFinished, Result: make([]byte, 2000)}}, ResultBytesMax: 2000}
	failed = onlyRecord(s.Transition(ctx, []claim.Transition{{Kind: claim.SaveSteps, Key: failed.Key, Attempt: failed.AttemptID, Fence: failed.Fence, Steps: step}}))
	save := claim.Save{Attempt: failed.AttemptID, Fence: failed.Fence, Delay: time.Hour, Note: []byte{0, 1}, Release: true}
	_, saved := save.Rule(&failed, failed.GrantedAt)
	onlyRecord(s.Replace(ctx, []claim.Swap{saved}))
	doubt, expired := held("in doubt"), grant(ctx, s, request("taken over"))
	held("overdue")
	clock.Advance(2 * time.Minute)
	swap(claim.PutInDoubt, doubt, nil)
	swap(claim.TakeOver, expired, new(request("taken over")))
}

// firstChange creates two tenants and one row of every other kind in the registry, the part of the
// store that holds configuration and the audit log.
var firstChange = registry.Change{
	ID: registry.ID{1},
	Tenants: []registry.Write[registry.Tenant]{
		registry.Put(registry.Tenant{ID: 1, Name: "shop", State: registry.TenantActive}),
		registry.Put(registry.Tenant{ID: 9, Name: "gone", State: registry.TenantDeleted}),
	},
	Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "orders", Hold: true})},
	Keys:      []registry.Write[registry.Key]{registry.Put(registry.Key{ID: "key", Tenant: 1, Secret: registry.Hash{1}})},
	Findings:  []registry.Write[registry.Finding]{registry.Put(registry.Finding{ID: registry.ID{2}, Tenant: 1, Kind: "test", State: registry.FindingOpen})},
	Jobs:      []registry.Write[registry.Job]{registry.Put(registry.Job{ID: registry.ID{3}, Kind: "test", State: registry.JobRunning, Cursor: []byte{0, 1}})},
	Documents: []registry.Write[registry.Document]{registry.Put(registry.Document{Name: registry.LedgerName(1), Tenant: 1, Body: []byte("{}")})},
	Marks:     []registry.Write[registry.Document]{registry.Put(registry.Document{Name: "mark", Body: []byte("{")})},
	Audit:     []registry.AuditEntry{{Actor: "a", Action: "platform"}, {Tenant: 1, Actor: "a", Action: "tenant"}},
}

// addRegistry stores firstChange, a tombstone, more audit entries than one page
// holds, a key's last use, a note and a lease.
func addRegistry(t testing.TB, r registry.Registry, clock *storagetest.Clock) {
	t.Helper()
	ctx := t.Context()
	must(r.Apply(ctx, firstChange))
	must(r.Apply(ctx, registry.Change{
		ID:      registry.NewID(),
		Tenants: []registry.Write[registry.Tenant]{registry.Delete(registry.Tenant{ID: 9, Head: registry.Head{Version: 1}})},
		Audit:   slices.Repeat([]registry.AuditEntry{{Tenant: 9, Actor: "a", Action: "delete"}}, registry.ChangeAuditMax),
	}))
	check(t, r.Seen(ctx, map[string]claim.Time{"key": claim.FromTime(clock.Now())}))
	check(t, r.PutNote(ctx, "tenant/1/assigned/x", []byte("ada"), 24*time.Hour))
	_, _, err := r.Lease(ctx, "sweep/0", "stopped", time.Hour)
	check(t, err)
}

var activityTenants = []claim.TenantID{activity.Installation, 1, 2}

// addActivity stores about n rows with binary keys in the activity store, which holds traffic statistics.
func addActivity(ctx context.Context, s activity.Store, n int) {
	for _, tenant := range activityTenants {
		b := activity.Batch{Tenant: tenant, Guard: activity.Row{Key: "guard", Value: make([]byte, activity.ValueBytesMax)}}
		for i := range min(n/len(activityTenants), activity.RowsMax-1) {
			b.Puts = append(b.Puts, activity.Row{Key: fmt.Sprint("\x00\xff", i), Value: fmt.Append(nil, tenant, i)})
		}
		must(s.Write(ctx, b))
	}
}

// fill stores everything that a copy carries, in several batches.
func (p *testStore) fill(t *testing.T, completed int) {
	t.Helper()
	p.clock.Set(time.Now().Add(-2 * time.Minute)) // addEveryState advances it
	p.withServerStore(t, func(s serverStore) {
		addRegistry(t, s.Registry(), p.clock)
		addActivity(t.Context(), s.Activity(), completed)
		addEveryState(t.Context(), s, p.clock)
		addCompleted(t.Context(), s, "e", completed, 20)
	})
}

// contents reads a store through a server's interfaces, and not through Export.
func (p *testStore) contents(t *testing.T) map[string]any {
	t.Helper()
	ctx, all := t.Context(), map[string]any{}
	p.withServerStore(t, func(s serverStore) {
		var keys []claim.Key
		check(t, s.Scan(ctx, func(k claim.Key) error { keys = append(keys, k); return nil }))
		for chunk := range slices.Chunk(keys, claim.BatchItemsMax) {
			for _, f := range must(s.Get(ctx, chunk)) {
				all[fmt.Sprint(f.Record.Key)] = must(f.Record, f.Err)
			}
		}
		for _, tenant := range activityTenants {
			all[fmt.Sprint("activity", tenant)] = must(s.Activity().Range(ctx, activity.Range{Tenant: tenant, From: "\x00", To: "z", Limit: activity.RowsMax}))
		}
		r := s.Registry()
		for name, since := range map[string]registry.Revision{"rows": 0, "rows with tombstones": 1} {
			rows := must(r.Load(ctx, since))
			rows.LastAudited = registry.ID{} // the embedded store omits it; the audit log is compared below
			all[name] = rows
		}
		for _, scope := range []registry.Scope{registry.Platform(), registry.Of(1)} {
			all[fmt.Sprint("audit", scope)] = must(r.Audit(ctx, registry.AuditQuery{Scope: scope, Limit: registry.PageMax})).Entries
			all[fmt.Sprint("findings", scope)] = must(r.Findings(ctx, registry.FindingQuery{Scope: scope, Limit: registry.PageMax})).Findings
			all[fmt.Sprint("jobs", scope)] = must(r.Jobs(ctx, registry.JobQuery{Scope: scope, Limit: registry.PageMax})).Jobs
		}
		for _, kind := range []registry.Kind{registry.KindDocument, registry.KindMark} {
			all[fmt.Sprint("rows of kind ", kind)] = must(r.Documents(ctx, registry.DocumentQuery{Kind: kind}))
		}
		all["used"], all["notes"] = must(r.Used(ctx, []string{"key"})), must(r.Notes(ctx, "tenant/")).Notes
	})
	return all
}

func (p *testStore) wantContents(t *testing.T, want map[string]any) {
	t.Helper()
	got := p.contents(t)
	if len(got) != len(want) {
		t.Errorf("%d items, want %d", len(got), len(want))
	}
	for name := range want {
		if !reflect.DeepEqual(got[name], want[name]) {
			t.Fatalf("%s:\n got %.2000s\nwant %.2000s", name, fmt.Sprintf("%+v", got[name]), fmt.Sprintf("%+v", want[name]))
		}
	}
}
