package server_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	engine "github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/migrate"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
	"github.com/warifu/warifu/storage/storagetest"
)

// driver is what the embedded store and the SQL store have in common.
type driver interface {
	storage.Store
	storage.Eraser
	Registry() registry.Registry
	Activity() activity.Store
}

// dumpableStore is a real store that outlives its servers, so that a test can dump it between them.
type dumpableStore struct {
	t     *testing.T
	clock *storagetest.Clock
	keys  map[string]string
	open  func() driver
	dump  func() (data, audit [][]byte)
}

func orPanic[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newEmbeddedStore(t *testing.T) *dumpableStore {
	t.Helper()
	s, dir := &dumpableStore{t: t, clock: storagetest.NewClock(storagetest.Start)}, t.TempDir()
	s.open = func() driver { return orPanic(pebble.Open(pebble.Config{Dir: dir, Clock: s.clock.Now})) }
	s.dump = func() (data, audit [][]byte) {
		orPanic(0, s.open().Close()) // opening moves the write-ahead log into the engine
		db := orPanic(engine.Open(filepath.Join(dir, "db"), &engine.Options{ReadOnly: true}))
		it := orPanic(db.NewIter(nil))
		for ok := it.First(); ok; ok = it.Next() {
			if row := slices.Concat(it.Key(), it.Value()); bytes.HasPrefix(row, []byte("au")) { // the key prefix of audit entries
				audit = append(audit, row)
			} else {
				data = append(data, row)
			}
		}
		orPanic(0, errors.Join(it.Close(), db.Close()))
		return data, audit
	}
	return s
}

func newPostgresStore(t *testing.T) *dumpableStore {
	t.Helper()
	s, pg := &dumpableStore{t: t, clock: storagetest.NewClock(storagetest.Start)}, testdb.Private(t, pgtest.Config{})
	cfg := sqlstore.Config{URL: pg.URL(), Clock: s.clock.Now}
	pool := orPanic(sqlstore.NewMaintenancePool(t.Context(), cfg))
	defer pool.Close()
	steps := orPanic(migrate.Load(orPanic(fs.Sub(sqlstore.Migrations, "migrations")), migrate.Dialect(sqlstore.Postgres)))
	orPanic(orPanic(migrate.New(migrate.Config{DB: pool, Steps: steps})).Up(t.Context()))
	s.open = func() driver { return orPanic(sqlstore.Open(t.Context(), cfg)) }
	bytea := regexp.MustCompile(`\\\\x[0-9a-f]*`)
	dump := func(option string) (rows [][]byte) {
		for line := range bytes.Lines(orPanic(pg.Run(t.Context(), nil, "pg_dump", option, pg.URL()))) {
			rows = append(rows, bytea.ReplaceAllFunc(line, func(b []byte) []byte { return orPanic(hex.DecodeString(string(b[3:]))) }))
		}
		return rows
	}
	s.dump = func() (data, audit [][]byte) {
		return dump("--exclude-table-data=registry_audit"), dump("--table=registry_audit")
	}
	return s
}

var jsonBase64 = regexp.MustCompile(`"[A-Za-z0-9+/]+=*"`)

// containing returns the rows that contain the text, directly or in a base64 string.
func containing(rows [][]byte, text string) (found [][]byte) {
	for _, row := range rows {
		if strings.Contains(string(row), text) || slices.ContainsFunc(jsonBase64.FindAll(row, -1), func(quoted []byte) bool {
			plain, err := base64.StdEncoding.AppendDecode(nil, bytes.Trim(quoted, `"`))
			return err == nil && containing([][]byte{plain}, text) != nil
		}) {
			found = append(found, row)
		}
	}
	return found
}

// wantDump checks which words the store contains outside its audit log, and returns that log.
func (s *dumpableStore) wantDump(present, absent string) (audit [][]byte) {
	s.t.Helper()
	data, audit := s.dump()
	for word := range strings.FieldsSeq(present) {
		if containing(data, word) == nil {
			s.t.Errorf("%s is not in the dump", word)
		}
	}
	for word := range strings.FieldsSeq(absent) {
		for _, row := range containing(data, word) {
			s.t.Errorf("%s remains in %.400q", word, row)
		}
	}
	return audit
}

// stalledWebhook accepts messages and never delivers them.
type stalledWebhook struct{}

func (stalledWebhook) Offer(webhook.Batch) bool { return true }

func briefPause(ctx context.Context, d time.Duration) error {
	return backoff.Sleep(ctx, min(d, 100*time.Millisecond))
}

// runningServer is a server over a dumpableStore.
type runningServer struct {
	*installation
	driver driver
}

// serve runs a subtest with a new server, lease monitor and usage ledger. They write their buffers
// when it ends.
func (s *dumpableStore) serve(name string, test func(*runningServer)) {
	ok := s.t.Run(name, func(t *testing.T) {
		in := &runningServer{installation: &installation{}, driver: s.open()}
		t.Cleanup(func() { orPanic(0, in.driver.Close()) })
		reg := in.driver.Registry()
		if s.keys == nil {
			text, key := tenant.NewKey("test")
			s.keys = map[string]string{"platform": text}
			in.write(registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(registry.Key{
				ID: key.ID, Secret: registry.Hash(key.SecretSHA256), Scopes: []string{"admin:platform", "admin:tenant", "read", "resolve"},
			})}})
		}
		quotas := orPanic(quota.New(quota.Config{Monotonic: func() time.Duration { return s.clock.Now().Sub(storagetest.Start) }}))
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		in.testServer = newTestServer(t, func(c *server.Config) {
			syncer := orPanic(tenant.NewSyncer(tenant.SyncConfig{Registry: reg, Directory: c.Directory, Configured: c.Directory.Table(), Clock: s.clock.Now}))
			running.Go(func() { _ = syncer.Run(t.Context()) })
			orPanic(0, syncer.Refresh(t.Context()))
			c.Store, c.Clock, c.Quotas = in.driver, s.clock.Now, quotas
			c.Platform = &server.Platform{
				Registry: reg, Activity: in.driver.Activity(), Eraser: in.driver, Refresh: syncer.Refresh, Owner: "test", Reserved: 3, Pause: briefPause,
				Webhooks: doubt.Network{Allow: []string{"127.0.0.1"}},
			}
		})
		in.clock, in.keys = s.clock, s.keys
		monitor := orPanic(doubt.New(doubt.Config{
			Store: in.driver, Registry: reg, Owner: "test", Clock: s.clock.Now, Pause: briefPause, Courier: stalledWebhook{},
			Hash: func(string) string { return "" }, TenantName: func(claim.TenantID) string { return "" },
		}))
		census := orPanic(quota.NewCensus(quota.CensusConfig{Quotas: quotas, Registry: reg, Store: in.driver, Owner: "test", Tenants: func() (all []quota.Tenant) {
			for known := range in.dir.Table().Tenants() {
				if known.State == registry.TenantActive {
					all = append(all, quota.Tenant{ID: known.ID})
				}
			}
			return all
		}}))
		running.Go(func() { _ = monitor.Run(t.Context()) })
		running.Go(func() { _ = census.Run(t.Context()) })
		test(in)
	})
	if !ok {
		s.t.FailNow()
	}
}

// write changes the registry directly, as another server would.
func (in *runningServer) write(c registry.Change) {
	c.ID, c.Audit = registry.NewID(), []registry.AuditEntry{{Actor: "test", Action: "test"}}
	orPanic(in.driver.Registry().Apply(context.Background(), c))
}
