package simulation

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/daemon"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storetime"
)

// This file runs real servers in the simulation, on stores that inject faults and report to the ledger.

// serverMemory keeps the embedded store's files small, since each crash copies them.
const serverMemory = 16 << 20

// runServer is `warifu serve`.
func runServer(p *process) (err error) {
	sim := p.sim
	p.storeDown.awaitClear(p.serving) // instead of a slow crash loop
	sys := &system.System{
		Now: p.now, Disk: fillableDisk{p.trappedDisk(), &sim.storeFull}, Stderr: logWriter{p},
		Environ: []string{
			"WARIFU_DATA=/data", "WARIFU_JOURNAL=" + p.dir, "WARIFU_PAGE_TOKEN_KEY_FILE=" + sim.pageTokenKeyFile(),
			"WARIFU_LOG_LEVEL=warn", "WARIFU_LOG_FORMAT=text",
		},
	}
	cmd := &cobra.Command{}
	config.BindFlags(cmd, config.ServeDefault)
	cfg, err := config.Load(sys, cmd.Flags(), config.ServeDefault)
	sim.check(err)
	cfg.MemoryLimit, cfg.MetricsListen = serverMemory, ""

	store := new(stores.Store)
	if sim.sharedStore != nil {
		*store = *sim.sharedStore
	} else {
		if store, err = stores.Open(p.life, sys, cfg, sys.Logger(cfg.LogFormat, slog.LevelWarn)); err != nil {
			if errors.Is(err, storage.ErrDamaged) && !p.exited() { // a crash loop would only fill the memory with disks
				sim.check(err)
				sim.stop()
			}
			return err
		}
		defer func() { err = errors.Join(err, store.Close()) }()
	}
	p.storeTime, p.store = store.Time, store.Store
	sim.operator.bootstrap(p.life, store.Registry)
	store.Store = storagetest.NewFaulty(tracedStore{store.Store, p}, p.storeFault)
	store.Registry = faultyRegistry{store.Registry, p}

	var public net.Listener = p.listener
	if sim.network.tls != nil {
		public = tls.NewListener(public, sim.network.tls)
	}
	if err = daemon.Serve(p.serving, sys, cfg, public, store); errors.Is(err, storage.ErrDamaged) && !p.exited() {
		sim.check(err) // its restart would hide it
	}
	return err
}

func newSharedStore(clock func() time.Time) *stores.Store {
	model := storagetest.NewModel(clock, claim.SweepGrace)
	started := time.Now()
	return &stores.Store{
		Arbiter: arbiter.Config{ShareTransactions: true, PacingClock: func() time.Duration { return time.Since(started) }},
		Store:   model, Consumers: model, Time: trustedClock(clock), Registry: storagetest.NewRegistryModel(clock),
		Run: func(ctx context.Context) error { <-ctx.Done(); return nil },
	}
}

// trustedClock is the shared store's time. The model store detects no jumps, so its clock is never wrong.
type trustedClock func() time.Time

func (c trustedClock) LastTime() storetime.Reading {
	return storetime.Reading{Now: claim.FromTime(c())}
}
func (c trustedClock) ReadTime(context.Context) (storetime.Reading, error) { return c.LastTime(), nil }
func (trustedClock) ConfirmTime(context.Context) error                     { return nil }
func (trustedClock) RepairTime(context.Context) error                      { return nil }

// storeFault decides how a store call fails under the faults that are active.
func (p *process) storeFault(ctx context.Context, call storagetest.Call) storagetest.Fault {
	sim, slow := p.sim, p.storeSlow.active()
	if slow && sim.network.chance(0.5) {
		sleep(ctx, sim.network.between(100*time.Millisecond, 10*time.Second))
	}
	switch {
	case !p.awake(), p.storeDown.active(), ctx.Err() != nil:
		return storagetest.Fault{Before: storage.ErrUnavailable}
	case sim.sharedStore != nil && sim.storeFull.active() && call.Method == storagetest.InsertOrGet:
		return refuseNewKeys(ctx, sim.sharedStore, call.Keys)
	case slow && sim.network.chance(0.3): // the call times out after its commit
		return storagetest.Fault{Then: func() { sleep(ctx, 10*time.Second) }, After: storage.ErrUnknown}
	}
	return storagetest.Fault{}
}

// refuseNewKeys acts like the SQL store on a full disk, which still returns the records that it has.
func refuseNewKeys(ctx context.Context, store storage.Store, keys []claim.Key) storagetest.Fault {
	found, err := store.Get(ctx, keys)
	if err != nil {
		return storagetest.Fault{Before: storage.ErrFull}
	}
	refused := map[int]error{}
	for i := range found {
		if found[i].Record.State == claim.Absent {
			refused[i] = storage.ErrFull
		}
	}
	return storagetest.Fault{Withhold: refused}
}

type fillableDisk struct {
	vfs.FS
	full *condition
}

func (d fillableDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if d.full.active() {
		return vfs.DiskUsage{TotalBytes: 1 << 40, UsedBytes: 1 << 40}, nil
	}
	return vfs.DiskUsage{TotalBytes: 1 << 40, AvailBytes: 1 << 40}, nil
}

// faultyRegistry makes policies, keys and findings unavailable together with the claims.
type faultyRegistry struct {
	registry.Registry
	p *process
}

func (r faultyRegistry) down() bool {
	return r.p.exited() || r.p.paused.active() || r.p.storeDown.active()
}

func (r faultyRegistry) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	if r.down() {
		return registry.Changes{}, storage.ErrUnavailable
	}
	return r.Registry.Load(ctx, since)
}

func (r faultyRegistry) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if r.down() {
		return registry.Applied{}, storage.ErrUnavailable
	}
	return r.Registry.Apply(ctx, c)
}

func (r faultyRegistry) PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error {
	if r.down() {
		return storage.ErrUnavailable
	}
	return r.Registry.PutNote(ctx, name, doc, ttl)
}

// tracedStore reports records to the ledger, which otherwise misses grants whose response was lost.
type tracedStore struct {
	storage.Store
	p *process
}

func (s tracedStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	return s.trace(s.Store.InsertOrGet(ctx, reqs))
}

// Get can be the first to show a write whose server crashed just after the commit.
func (s tracedStore) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	return s.trace(s.Store.Get(ctx, keys))
}

func (s tracedStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return s.trace(s.Store.Transition(ctx, ts))
}

func (s tracedStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return s.trace(s.Store.Replace(ctx, swaps))
}

func (s tracedStore) trace(found []storage.Found, err error) ([]storage.Found, error) {
	for i := range found {
		if f := &found[i]; f.Err == nil && f.Record.State != claim.Absent && !s.p.exited() {
			s.p.sim.ledger.stored(&f.Record)
		}
	}
	return found, err
}
