// Package streams serves API calls on streams: connections that were upgraded from HTTP to the
// lighter framed protocol of package api/stream. Every call passes the same interceptors as one that
// arrives over HTTP. The upgrade request grants nothing, so a stream itself has no identity and no
// privileges.
//
// Any stream may have passed a balancer. The server therefore ends it at its connection age, when it
// drains and when its circuit breaker opens, and the client gets a new one from the balancer. That
// applies even if max_connection_age is 0.
package streams

import (
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/stream"
)

const (
	// streamsMax bounds open streams. Further clients stay on HTTP.
	streamsMax = 2048
	// idleTimeout is longer than the SDK's, so that the client normally closes an idle stream.
	idleTimeout = 5 * time.Second
	// firstCallTimeout is how long a new stream may take to send a call with a valid key.
	firstCallTimeout = 3 * time.Second
	// closeTimeout is how long Close lets a slow client send or read one message.
	closeTimeout = time.Second
	// pingInterval lets a balancer tell a slow call from a frozen server. See deploy/balancers.
	pingInterval    = 250 * time.Millisecond
	readBufferBytes = 8 << 10 // small, because there are many clients
)

// Config configures a Server. All fields are required.
type Config struct {
	Dispatcher      *connect.Server
	Codec           connect.Codec
	HeaderBytesMax  int
	MessageBytesMax int
	CallTimeout     time.Duration
	// StartLifetime is called for each new stream. Its result reports whether the stream is too old
	// for another call.
	StartLifetime func() (expired func() bool)
}

// Server accepts and tracks streams, which http.Server forgets once they are upgraded.
type Server struct {
	cfg     Config
	store   storeDistance
	serving sync.WaitGroup
	mu      struct {
		sync.Mutex
		open     map[*conn]struct{}
		draining bool
	}
}

// New returns a Server.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg}
	s.mu.open = map[*conn]struct{}{}
	return s
}

var (
	offer       = []string{stream.Protocol}
	subprotocol = []string{stream.Subprotocol}
)

// Handler serves upgrade requests and passes all others to the next handler. If a call could have
// used a stream, its response gets headers that invite the client to upgrade.
func (s *Server) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == stream.Path {
			s.upgrade(w, r)
			return
		}
		if stream.Carries(r.URL.Path) {
			h := w.Header()
			h[stream.OfferHeader], h[stream.SubprotocolHeader] = offer, subprotocol
		}
		next.ServeHTTP(w, r)
	})
}

// add reports whether the server accepts the stream.
func (s *Server) add(c *conn) bool {
	if c.expired() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.draining || len(s.mu.open) >= streamsMax {
		return false
	}
	s.mu.open[c] = struct{}{}
	s.serving.Add(1)
	return true
}

func (s *Server) remove(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.open, c)
	s.serving.Done()
}

// Open returns the number of open streams.
func (s *Server) Open() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.open)
}

// Drain refuses new streams and ends each open one after its current call.
func (s *Server) Drain() { s.stop(false) }

// Close drains and waits for the calls in flight, cutting off slow clients.
func (s *Server) Close() {
	s.stop(true)
	s.serving.Wait()
}

func (s *Server) stop(closing bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.draining = true
	for c := range s.mu.open {
		c.drain(closing)
	}
}
