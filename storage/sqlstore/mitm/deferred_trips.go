package mitm

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"
)

// A trip is one round trip from a SQL client through the proxy to the database. This file
// implements the four faults that delay or repeat a trip. Late executes the trip after the client
// has given up. Twice repeats it at once. TwiceLate repeats it when the test calls Proxy.Redeliver.
// Hold blocks it until the test calls Proxy.Release.

// duplicatesMax bounds the trips that wait for Redeliver.
const duplicatesMax = 10_000

// deferredTrips tracks the trips that the proxy executes late or twice.
type deferredTrips struct {
	pending    int   // trips whose fault is still being chosen, or whose Late or Twice execution is still to come
	executed   int   // deferred trips that have run
	err        error // errors of the deferred trips that could not run
	duplicates []duplicate
}

// duplicate is a trip that Redeliver will repeat.
type duplicate struct {
	startup *pgproto3.StartupMessage
	needs   []*statement
	raw     []byte
}

// Late waits until all trips with a Late or Twice fault have been executed, including trips for
// which Config.Decide is still choosing a fault. It returns the number of such executions since
// Reset. It fails if ctx is done or a trip lost its database connection. A trip that causes a SQL
// error counts as executed.
func (p *Proxy) Late(ctx context.Context) (int, error) {
	err := p.wait(ctx, func() bool { return p.mu.deferred.pending == 0 })
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.deferred.executed, errors.Join(err, p.mu.deferred.err)
}

// Redeliver replays the recorded TwiceLate trips in order and returns their number, ignoring SQL
// errors. Each runs on a new connection with the original startup parameters and prepared
// statements, so it commits outside its original transaction. The database must not require a
// password.
func (p *Proxy) Redeliver(ctx context.Context) (int, error) {
	p.mu.Lock()
	duplicates := p.mu.deferred.duplicates
	p.mu.deferred.duplicates = nil
	p.mu.Unlock()
	for i, d := range duplicates {
		if err := p.redeliver(ctx, d); err != nil {
			return i, fmt.Errorf("deliver trip %d of %d again: %w", i+1, len(duplicates), err)
		}
	}
	return len(duplicates), nil
}

func (p *Proxy) saveDuplicate(startup *pgproto3.StartupMessage, t *trip) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.deferred.duplicates) >= duplicatesMax {
		return errors.New("too many trips wait for Redeliver")
	}
	p.mu.deferred.duplicates = append(p.mu.deferred.duplicates, duplicate{startup, slices.Clone(t.needs), t.raw})
	return nil
}

func (p *Proxy) redeliver(ctx context.Context, d duplicate) error {
	server, err := dial(ctx, p.config.Upstream)
	if err != nil {
		return err
	}
	defer closeQuietly(server)
	defer context.AfterFunc(ctx, func() { closeQuietly(server) })()
	var prepare []byte
	for _, st := range d.needs {
		prepare = append(prepare, st.parse...)
	}
	prepare = append(prepare, encode(&pgproto3.Sync{})...)
	fromServer := bufio.NewReader(server)
	for _, step := range []struct {
		action    string
		raw       []byte
		mayRefuse bool
	}{
		{"start up", encode(d.startup), false},
		{"prepare", prepare, false},
		{"execute", d.raw, true},
	} {
		if _, err := server.Write(step.raw); err != nil {
			return fmt.Errorf("%s: %w", step.action, err)
		}
		if err := discardReply(fromServer, step.mayRefuse); err != nil {
			return fmt.Errorf("%s: %w", step.action, err)
		}
	}
	_, err = server.Write(encode(&pgproto3.Terminate{}))
	return err
}

// discardReply reads up to ReadyForQuery.
func discardReply(fromServer *bufio.Reader, mayRefuse bool) error {
	for {
		f, err := readFrame(fromServer)
		if err != nil {
			return err
		}
		switch {
		case f.kind() == toClientReady:
			return nil
		case isAuthChallenge(f):
			return errors.New("the database asks for a password")
		case f.kind() == toClientError && !mayRefuse:
			var e pgproto3.ErrorResponse
			if err := e.Decode(f.body()); err != nil {
				return err
			}
			return fmt.Errorf("the database refused: %s %s", e.Code, e.Message)
		}
	}
}

// late waits for the client to give up, and then executes the trip.
func (s *session) late(t *trip) error {
	for {
		f, err := s.read()
		if err != nil || f.kind() == toServerTerminate {
			break
		}
	}
	err := errDropped
	select {
	case <-s.closed: // Proxy.Cut or Proxy.Close has closed the database connection, so the trip cannot run
	default:
		s.clientGone.Store(true)
		closeQuietly(s.client)
		_, err = s.exec(t, false)
	}
	s.proxy.finishDeferred(err)
	return errors.Join(errDropped, err)
}

// twice forwards the trip and its reply, and then executes the trip again.
func (s *session) twice(t *trip) error {
	t.record = true
	if err := s.pass(t); err != nil {
		s.proxy.finishDeferred(err)
		return err
	}
	t.sent, t.record, t.replay = 0, false, true
	_, err := s.exec(t, false)
	s.proxy.finishDeferred(err)
	return err
}

// twiceLate forwards the trip and saves it. It saves before replying, because the client may call
// Redeliver immediately.
func (s *session) twiceLate(t *trip) error {
	t.record = true
	r, err := s.exec(t, false)
	if err != nil {
		return err
	}
	if err := s.proxy.saveDuplicate(s.startup, t); err != nil {
		return err
	}
	return s.write(r.all())
}

func (p *Proxy) finishDeferred(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.deferred.pending--
	if err != nil {
		p.mu.deferred.err = errors.Join(p.mu.deferred.err, err)
	} else {
		p.mu.deferred.executed++
	}
	p.broadcastLocked()
}

// Held waits until at least n trips are blocked by a Hold fault.
func (p *Proxy) Held(ctx context.Context, n int) error {
	return p.wait(ctx, func() bool { return p.mu.held >= n })
}

// Release forwards all trips that a Hold fault is currently blocking.
func (p *Proxy) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.mu.gate)
	p.mu.gate = make(chan struct{})
	p.mu.held = 0
	p.broadcastLocked()
}

// hold waits for Release. It returns false if the session is closed during the wait.
func (p *Proxy) hold(closed <-chan struct{}) bool {
	p.mu.Lock()
	gate := p.mu.gate
	p.mu.held++
	p.broadcastLocked()
	p.mu.Unlock()
	select {
	case <-gate:
		return true
	case <-closed:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if gate == p.mu.gate { // otherwise Release has already reset the count
		p.mu.held--
	}
	return false
}

// wait blocks until cond returns true. It calls cond with p.mu held.
func (p *Proxy) wait(ctx context.Context, cond func() bool) error {
	for {
		p.mu.Lock()
		ok, changed := cond(), p.mu.changed
		p.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("wait for the proxy: %w", ctx.Err())
		}
	}
}

func (p *Proxy) broadcastLocked() {
	close(p.mu.changed)
	p.mu.changed = make(chan struct{})
}
