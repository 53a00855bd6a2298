package monitoring

import (
	"context"
	"net"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/daemon"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/pebble"
)

// serveInProcess runs a server in the test's process, where its disk and its memory can be made to fail.
func (s *installation) serveInProcess(disk vfs.FS) (*server, *pebble.Store) {
	t, v := s.t, s.newServer("--drain-delay", "0s", "--log-level", "error")
	sys := &system.System{Now: time.Now, Disk: disk, Stderr: t.Output()}
	cmd := &cobra.Command{}
	config.BindFlags(cmd, config.ServeDefault)
	noError(t, cmd.ParseFlags(v.flags))
	cfg := must[*config.Config](t)(config.Load(sys, cmd.Flags(), config.ServeDefault))
	level, err := cfg.Level()
	noError(t, err)
	store := must[*stores.Store](t)(stores.Open(t.Context(), sys, cfg, sys.Logger(cfg.LogFormat, level)))
	listener := must[net.Listener](t)(new(net.ListenConfig).Listen(t.Context(), "tcp", v.api))
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	serveErr := make(chan error, 1)
	go func() { serveErr <- daemon.Serve(ctx, sys, cfg, listener, store) }()
	t.Cleanup(func() {
		stop()
		noError(t, <-serveErr)
		noError(t, store.Close())
	})
	v.awaitReady()
	return v, store.Embedded
}

// fillableDisk reports plenty of free space, or almost none.
type fillableDisk struct {
	vfs.FS
	full atomic.Bool
}

func (d *fillableDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if d.full.Load() {
		return vfs.DiskUsage{AvailBytes: 2 << 30}, nil // claims still succeed
	}
	return vfs.DiskUsage{AvailBytes: 1 << 40}, nil
}

// diskFills and filterCorrupt are alert scenarios. checkFireAndClear expects the alerts to fire in
// Prometheus after its first function, the fault, and to clear after its second, the repair.
func diskFills(t *testing.T, alerts []string) {
	t.Helper()
	disk := &fillableDisk{FS: vfs.Default}
	v, _ := newEmbeddedInstallation(t).serveInProcess(disk)
	startMonitor(t, []*server{v.withLoad("orders")}).checkFireAndClear(alerts, func() { disk.full.Store(true) }, func() { disk.full.Store(false) })
}

// wipeFilter zeroes the bits of a store's filter, as faulty memory might.
func wipeFilter(store *pebble.Store) {
	writable := func(v reflect.Value) reflect.Value { return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()) }
	fields := reflect.ValueOf(store).Elem()
	mu := writable(fields.FieldByName("mu")).Interface().(sync.Locker)
	mu.Lock()
	defer mu.Unlock()
	if current := fields.FieldByName("filter").FieldByName("current"); !current.IsNil() {
		writable(current.Elem().FieldByName("blocks")).Elem().Clear()
	}
}

// filterCorrupt wipes the Bloom filter, so that it wrongly reports stored keys as absent.
func filterCorrupt(t *testing.T, alerts []string) {
	t.Helper()
	v, store := newEmbeddedInstallation(t).serveInProcess(nil)
	// The store checks one in 1,024 of the keys that the filter reports as absent.
	deliver := func() {
		client := v.client()
		var all sync.WaitGroup
		for i := range 1100 {
			all.Go(func() {
				_, _ = client.Record(t.Context(), warifu.Event{Consumer: "orders", ID: strconv.Itoa(i)}, warifu.Completion{}) // the check fails a batch
			})
		}
		all.Wait()
	}
	deliver()
	startMonitor(t, []*server{v.withLoad("orders")}).checkFireAndClear(alerts, func() {
		poll.Eventually(t, "a check finds a stored key", func() bool {
			wipeFilter(store)
			deliver()
			return must[storage.Stats](t)(store.Stats(t.Context())).Filter.AuditHits > 0
		})
	}, func() {})
}
