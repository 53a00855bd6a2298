package server

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"
)

// impairedAgeMax limits connections to a server that is draining or cannot reach its store. It is
// not zero, because a client with no other server would then reconnect for every call.
const impairedAgeMax = 2 * time.Second

const streamAgeDefault = 30 * time.Second

// connectionAge decides when a connection has carried calls for long enough. A balancer that picks
// a server once per connection can give work to a new server only when clients reconnect.
type connectionAge struct {
	limit    time.Duration // 0 means none
	clock    func() time.Time
	impaired func() bool
}

// start begins a connection's lifetime, which is between half the limit and the limit, so that
// connections that opened together do not end together.
func (a connectionAge) start() (expired func() bool) {
	if a.limit == 0 {
		return func() bool { return false }
	}
	began, fraction := a.clock(), 1-rand.Float64()/2
	return func() bool {
		limit := a.limit
		if a.impaired() {
			limit = min(limit, impairedAgeMax)
		}
		return a.clock().Sub(began).Seconds() >= fraction*limit.Seconds()
	}
}

// startStream is like start. A balancer cannot take calls away from an open stream, so a stream
// always has a limit, and ends as soon as the server is impaired.
func (a connectionAge) startStream() (expired func() bool) {
	a.limit = cmp.Or(a.limit, streamAgeDefault)
	tooOld := a.start()
	return func() bool { return a.impaired() || tooOld() }
}

// lifetime is shared by the requests of one HTTP connection. The first one starts it.
type lifetime struct {
	once    sync.Once
	expired func() bool
}

type lifetimeKey struct{}

// withLifetime is an http.Server's ConnContext.
func withLifetime(ctx context.Context, _ net.Conn) context.Context {
	return context.WithValue(ctx, lifetimeKey{}, &lifetime{})
}

// handler ends an expired connection with its next response. A timer could close it just as the
// client sends a request. On HTTP/2, net/http turns the header into a GOAWAY frame and finishes the
// requests in flight.
func (a connectionAge) handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l, ok := r.Context().Value(lifetimeKey{}).(*lifetime); ok {
			l.once.Do(func() { l.expired = a.start() })
			if l.expired() && !failsOnGoAway(r) {
				w.Header().Set("Connection", "close")
			}
		}
		next.ServeHTTP(w, r)
	})
}

// failsOnGoAway recognises Connect for Node on HTTP/2. It reports a request that crosses a GOAWAY
// frame as an internal error, where other clients resend it. The TypeScript SDK therefore replaces
// its HTTP/2 connections itself.
func failsOnGoAway(r *http.Request) bool {
	return r.ProtoMajor == 2 && strings.HasPrefix(r.UserAgent(), "connect-es/")
}
