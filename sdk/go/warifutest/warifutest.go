// Package warifutest runs a Warifu server inside a test. It uses the real server and
// embedded store, with an in-memory file system, no network, and a fake clock. Tests
// can inject lost responses, delays, outages and crashes.
//
//	srv := warifutest.NewServer(t)
//	srv.Consumer("billing", warifutest.Policy{Hold: true})
//	client := srv.Client()
//
//	srv.LoseReplies(1, warifutest.CallComplete) // apply a request, drop its response
//	srv.Unavailable(2)                          // fail two requests without applying them
//	srv.Slow(1, time.Minute)                    // delay a response
//	down := srv.Unavailable(0)                  // fail all requests until down.End()
//	outage := srv.StoreOutage()                 // keep the server up, fail its store
//	srv.Restart()                               // restart gracefully
//	srv.Crash()                                 // simulate a power loss and restart
//
//	srv.Clock.Advance(31 * time.Second)         // expire leases
//	srv.ResolveDone("billing", "42", …)         // resolve an event as an operator
//	srv.Lookup("billing", "42")                 // read an event's record
//	srv.Requests(warifutest.CallClaim)          // count requests
//
// # Clocks
//
// Lease expiry and record expiry follow the server's [Clock]. The client's timeouts,
// backoff and lease renewals use the process clock. Inside a testing/synctest bubble
// the process clock is simulated too, so a one-minute Slow takes no real time.
// [Clock.Run] makes the server's clock advance with the process clock.
//
// # What to test
//
//   - Deliver an event twice, and check that its side effect happens once.
//   - Drop the response to the completion.
//   - Expire the lease while the handler runs and let another attempt take over.
//     Check that the resource rejects the older fencing token.
//   - Start a store outage. Check that the message is nacked or the run is unprotected.
package warifutest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// Server is a Warifu server with one tenant. It runs until the test ends.
type Server struct {
	// Clock controls lease expiry and record expiry.
	Clock *Clock
	// APIKey is the tenant's API key, for programs that connect through Listen.
	// Clients returned by Client already use it.
	APIKey string
	// Link is the simulated connection that all clients share.
	*Link

	t          testing.TB
	dir        *tenant.Directory
	journalDir string
	outages    atomic.Int32
	denied     atomic.Int64 // store calls that failed during outages

	crashes   stepCrashes
	operator  operator
	restartMu sync.Mutex // serializes Restart and Crash
	running   atomic.Pointer[process]
	fs        *crashdisk.Disk // guarded by restartMu

	mu struct {
		sync.Mutex
		config tenant.Config
	}
}

// Option configures a [Server].
type Option interface{ apply(*options) }

type options struct{ start time.Time }

type optionFunc func(*options)

func (f optionFunc) apply(o *options) { f(o) }

// WithStart sets the initial time of the server's clock, for example to simulate
// clock skew. The default is the current time.
func WithStart(start time.Time) Option {
	return optionFunc(func(o *options) { o.start = start })
}

// NewServer starts a server. When the test ends, it closes the server's clients and
// then stops the server.
func NewServer(t testing.TB, opts ...Option) *Server {
	t.Helper()
	o := options{start: time.Now()}
	for _, opt := range opts {
		opt.apply(&o)
	}
	s := &Server{Clock: newClock(o.start), t: t, journalDir: t.TempDir(), fs: crashdisk.New()}
	s.Link = &Link{server: s}
	var key, operator tenant.Key
	s.APIKey, key = tenant.NewKey("test")
	s.operator.apiKey, operator = tenant.NewKey("test")
	operator.Scopes = tenant.ScopeRead | tenant.ScopeResolve
	s.mu.config = tenant.Config{ID: tenantID, Name: "test", Keys: []tenant.Key{key, operator}}
	s.dir = tenant.NewDirectory(s.table())
	s.start()
	t.Cleanup(func() {
		if p := s.running.Load(); p != nil { // nil after a failed restart
			s.stop(p)
		}
	})
	s.operator.connect(s)
	return s
}

const tenantID = 1

// The timeout and polling interval of awaitReady.
const (
	readyMax   = 30 * time.Second
	readyEvery = time.Millisecond
)

func (s *Server) awaitReady(p *process) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyMax)
	defer cancel()
	ticker := time.NewTicker(readyEvery)
	defer ticker.Stop()
	for {
		w := httptest.NewRecorder()
		p.server.Handler().ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/readyz?verbose", nil))
		if w.Code == http.StatusOK {
			return
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			s.t.Fatalf("warifutest: not ready after %s: %s", readyMax, w.Body)
		}
	}
}

// NewLink returns a separate link to the server. Use it to inject faults for some
// clients only, for example to partition one worker. Faults on the Server's link
// also affect clients of the new link.
func (s *Server) NewLink() *Link { return &Link{server: s, outer: s.Link} }

// Client returns a new client that uses this link. It is closed when the test ends.
func (l *Link) Client(opts ...warifu.Option) *warifu.Client {
	t := l.server.t
	t.Helper()
	defaults := []warifu.Option{warifu.WithTransport(linkTransport{l}), warifu.WithAPIKey(l.server.APIKey)}
	c, err := warifu.New("", append(defaults, opts...)...)
	if err != nil {
		t.Fatalf("warifutest: %v", err)
	}
	t.Cleanup(func() {
		l.endFaults()
		if err := c.Close(); err != nil {
			t.Errorf("warifutest: close client: %v", err)
		}
	})
	return c
}
