package warifutest

import (
	"slices"
	"sync"
	"time"
)

// Call is a kind of client request.
type Call uint8

// Kinds of calls. One request can batch up to 500 claims, completions or extensions,
// and a fault affects all of them.
const (
	CallClaim Call = iota + 1 // includes Record
	CallComplete
	CallExtend  // includes lease renewals by Do
	CallRelease // includes saves of steps, and the consumer loop's reports of failures
	CallLookup
	CallPolicy    // sent in the background
	CallReconcile // sent in the background; also carries abandoned attempts
	callsEnd
)

// background reports whether clients send this kind of call automatically.
func (c Call) background() bool { return c == CallPolicy || c == CallReconcile }

// Fault is a failure injected into a [Link], the simulated connection between clients and the test
// server. It lasts until it has affected the requested number of requests, End is called, or the
// test ends. Test cleanup ends faults before it closes clients.
type Fault struct {
	calls       []Call // the kinds to affect; see Link.LoseReplies for the meaning of nil
	bounded     bool
	unreachable bool // fail the request before the server applies it
	lost        bool // drop the response after the server applies the request
	delay       time.Duration
	onEnd       func() // may be nil
	count       func() int64

	mu struct {
		sync.Mutex
		remaining int
		hits      int
		ended     bool
	}
}

// End stops the fault. It does nothing if the fault has already ended.
func (f *Fault) End() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.mu.ended && f.onEnd != nil {
		f.onEnd()
	}
	f.mu.ended = true
}

// Hits returns the number of requests the fault has affected, or the number of store
// calls for a store outage. Check it to confirm that your test triggered the fault.
func (f *Fault) Hits() int {
	if f.count != nil {
		return int(f.count())
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.hits
}

// hit reports whether the fault affects this request and, if so, counts it.
func (f *Fault) hit(c Call) bool {
	if len(f.calls) > 0 && !slices.Contains(f.calls, c) || len(f.calls) == 0 && f.bounded && c.background() {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.ended || f.bounded && f.mu.remaining == 0 {
		return false
	}
	f.mu.remaining--
	f.mu.hits++
	return true
}

// LoseReplies drops the responses to the next n requests after the server has applied them. If n is
// 0, the fault lasts until [Fault.End].
//
// If kinds of calls are given, the fault affects only those. Otherwise it affects every kind, but
// if n is positive it skips the background calls CallPolicy and CallReconcile.
func (l *Link) LoseReplies(n int, calls ...Call) *Fault {
	return l.add(&Fault{lost: true}, n, calls)
}

// Unavailable fails the next n requests before they reach the server. See
// [Link.LoseReplies] for n and calls.
func (l *Link) Unavailable(n int, calls ...Call) *Fault {
	return l.add(&Fault{unreachable: true}, n, calls)
}

// Slow delays the responses to the next n requests by d on the client's clock, or
// until the client times out. The server applies the requests. See [Link.LoseReplies]
// for n and calls.
func (l *Link) Slow(n int, d time.Duration, calls ...Call) *Fault {
	return l.add(&Fault{delay: d}, n, calls)
}

func (l *Link) add(f *Fault, n int, calls []Call) *Fault {
	f.calls, f.bounded, f.mu.remaining = calls, n > 0, n
	l.mu.Lock()
	defer l.mu.Unlock()
	// Copy the list, because requests read it without the lock.
	active := slices.DeleteFunc(slices.Clone(l.mu.faults), (*Fault).finished)
	active = append(active, f)
	l.mu.faults = active
	return f
}

func (f *Fault) finished() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.ended || f.bounded && f.mu.remaining == 0
}

// endFaults ends all faults on this link and on the link that it was derived from, if any.
func (l *Link) endFaults() {
	if l == nil {
		return
	}
	l.mu.Lock()
	faults := l.mu.faults
	l.mu.Unlock()
	for _, f := range faults {
		f.End()
	}
	l.outer.endFaults()
}

// StoreOutage makes the server's store unavailable until [Fault.End]. The server
// stays up but applies nothing. Claims return Unprotected or ErrUnavailable,
// depending on the consumer's policy.
//
// After one second of failures, the circuit breakers of the clients and the server
// open. They detect recovery within two seconds, on the process clock for clients
// and on [Server.Clock] for the server.
func (s *Server) StoreOutage() *Fault {
	before := s.denied.Load()
	s.outages.Add(1)
	f := &Fault{onEnd: func() { s.outages.Add(-1) }, count: func() int64 { return s.denied.Load() - before }}
	return s.add(f, 0, nil) // registered on the link only so that cleanup ends it
}
