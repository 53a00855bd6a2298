package warifutest

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/inprocess"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/storagetest"
)

// The test server's store preallocates far less than usual, because every test creates a new one.
const (
	logSegmentBytes = 256 << 10
	cacheBytes      = 1 << 20
	filterKeysMin   = 1 << 10
)

// process simulates one server process, from its start until a restart or crash.
type process struct {
	server    *server.Server
	transport connect.Transport
	store     *pebble.Store
	journal   *journal.Journal
	cancel    context.CancelFunc
	running   sync.WaitGroup
	failed    chan error
	crashed   atomic.Bool // once set, responses are dropped
}

// Restart stops the server gracefully and starts a new one on the same store. Calls in
// flight finish, and calls made during the restart fail as unavailable. Leases and all
// other acknowledged writes are preserved.
func (s *Server) Restart() {
	s.t.Helper()
	s.restartMu.Lock()
	defer s.restartMu.Unlock()
	s.stop(s.running.Swap(nil))
	s.start()
}

// Crash simulates a power loss and starts a new server on the same store. Calls in
// flight lose their responses, whether or not they were applied. Unsynced writes are
// lost, and acknowledged writes are preserved.
func (s *Server) Crash() {
	s.t.Helper()
	s.restartMu.Lock()
	defer s.restartMu.Unlock()
	p := s.running.Swap(nil)
	p.crashed.Store(true) // drop responses first: a write that misses the disk copy below must not be acknowledged
	s.fs = s.fs.CrashClone(vfs.CrashCloneCfg{})
	s.stop(p)
	s.start()
}

// start starts a process on s.fs. The previous one must have stopped.
func (s *Server) start() {
	s.t.Helper()
	p, err := s.open()
	if err != nil {
		s.t.Fatalf("warifutest: start: %v", err)
	}
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(context.Background())
	p.running.Go(func() { p.failed <- p.server.Run(ctx) })
	p.running.Go(func() { p.failed <- p.store.Run(ctx) })
	s.awaitReady(p)
	s.running.Store(p)
}

func (s *Server) open() (*process, error) {
	p := &process{failed: make(chan error, 2)}
	var err error
	p.store, err = pebble.Open(pebble.Config{
		Dir: "store", FS: s.fs, Clock: s.Clock.Now, LogSegmentBytes: logSegmentBytes, CacheBytes: cacheBytes, FilterKeysMin: filterKeysMin,
	})
	if err != nil {
		return nil, err
	}
	p.journal, err = journal.New(journal.Config{Dir: filepath.Join(s.journalDir, "journal"), Clock: s.Clock.Now})
	if err != nil {
		return nil, errors.Join(err, p.store.Close())
	}
	p.server, err = server.New(server.Config{
		Store: storagetest.NewFaulty(crashingStore{p.store, &s.crashes}, s.storeFault), Directory: s.dir, Clock: s.Clock.Now, Journal: p.journal,
		Platform: &server.Platform{
			Registry: p.store.Registry(), Refresh: func(context.Context) error { return nil }, Owner: "warifutest", Pause: backoff.Sleep, Reserved: tenantID,
		},
	})
	if err != nil {
		return nil, errors.Join(err, p.journal.Close(), p.store.Close())
	}
	p.transport = inprocess.New(p.server.Connect())
	return p, nil
}

// storeFault fails store calls while Server.StoreOutage simulates an outage.
func (s *Server) storeFault(context.Context, storagetest.Call) storagetest.Fault {
	if s.outages.Load() == 0 {
		return storagetest.Fault{}
	}
	s.denied.Add(1)
	return storagetest.Fault{Before: storage.ErrUnavailable}
}

// stop shuts a process down gracefully. It drains the server first, so that no write is lost.
func (s *Server) stop(p *process) {
	s.t.Helper()
	p.server.Drain()
	p.cancel()
	p.running.Wait()
	if err := errors.Join(<-p.failed, <-p.failed, p.store.Close(), p.journal.Close()); err != nil {
		s.t.Errorf("warifutest: stop: %v", err)
	}
}
