package lab

import (
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// dialCooldown is how long the balancer avoids a replica that refused a connection.
const dialCooldown = time.Second

// Balancer is a client-side load balancer. It picks the replica with the fewest requests in flight,
// and breaks ties round-robin. A replica that refuses the connection is avoided for one second, and
// the request goes to another replica. The balancer never retries a request that may have been
// sent. It is safe for concurrent use.
type Balancer struct {
	transport http.RoundTripper
	clock     func() time.Time

	mu       sync.Mutex
	replicas []endpoint
	turn     int
}

type endpoint struct {
	address       string
	inFlight      int
	cooldownUntil time.Time
}

// NewBalancer returns a balancer that sends requests through transport. It needs at least one
// address.
func NewBalancer(transport http.RoundTripper, clock func() time.Time, addresses ...string) *Balancer {
	b := &Balancer{transport: transport, clock: clock}
	for _, a := range addresses {
		b.replicas = append(b.replicas, endpoint{address: a})
	}
	return b
}

// RoundTrip implements http.RoundTripper. It replaces the request's host with a replica's address.
func (b *Balancer) RoundTrip(req *http.Request) (*http.Response, error) {
	body := req.Body
	var tried []int
	for {
		i := b.choose(tried)
		res, err := b.send(req, body, i)
		tried = append(tried, i)
		if !isDialError(err) || req.Context().Err() != nil {
			return res, err
		}
		b.startCooldown(i)
		rewound, ok := rewindBody(req)
		if len(tried) == len(b.replicas) || !ok {
			return nil, err
		}
		body = rewound
	}
}

// choose returns the untried replica with the fewest requests in flight. It picks one that is
// cooling down only as a last resort.
func (b *Balancer) choose(tried []int) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.turn++
	now, best, bestCooling := b.clock(), -1, false
	for n := range b.replicas {
		i := (b.turn + n) % len(b.replicas)
		if slices.Contains(tried, i) {
			continue
		}
		e := &b.replicas[i]
		cooling := now.Before(e.cooldownUntil)
		if best < 0 || bestCooling && !cooling || bestCooling == cooling && e.inFlight < b.replicas[best].inFlight {
			best, bestCooling = i, cooling
		}
	}
	b.replicas[best].inFlight++
	return best
}

func (b *Balancer) send(req *http.Request, body io.ReadCloser, i int) (*http.Response, error) {
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.replicas[i].inFlight--
	}()
	to := req.Clone(req.Context()) // a RoundTripper must not modify the request
	to.URL.Host, to.Host, to.Body = b.replicas[i].address, "", body
	return b.transport.RoundTrip(to)
}

func (b *Balancer) startCooldown(i int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.replicas[i].cooldownUntil = b.clock().Add(dialCooldown)
}

// isDialError reports whether connecting failed, in which case the request was not sent.
func isDialError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// rewindBody returns a new copy of the request body, or false if the body can be read only once.
func rewindBody(req *http.Request) (io.ReadCloser, bool) {
	if req.Body == nil || req.Body == http.NoBody {
		return req.Body, true
	}
	if req.GetBody == nil {
		return nil, false
	}
	body, err := req.GetBody()
	return body, err == nil
}
