package mitm

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgproto3"
)

// session is one connection through the fault-injecting PostgreSQL proxy. It pairs a client
// connection with a database connection. The serve goroutine reads from the client, and the
// relayFromServer goroutine from the database.
type session struct {
	proxy      *Proxy
	number     int
	closed     chan struct{} // closed when the session ends
	once       sync.Once
	clientGone atomic.Bool // the client gave up: nothing is written to it any more

	client     net.Conn
	fromClient *bufio.Reader
	out        struct {
		sync.Mutex
		w *bufio.Writer
	}
	server     net.Conn
	fromServer *bufio.Reader
	startup    *pgproto3.StartupMessage // as forwarded to the database

	// Only serve uses these.
	names  names
	begin  string // the BEGIN statement of the current transaction
	status byte   // transaction status from the last ReadyForQuery
	unread frame

	mu struct {
		sync.Mutex
		reply *reply
		ended error // why relayFromServer returned
	}
}

// errDropped ends a session on purpose.
var errDropped = errors.New("the connection is dropped")

// close closes both connections. It is idempotent.
func (s *session) close() {
	s.once.Do(func() {
		close(s.closed)
		closeQuietly(s.client)
		s.mu.Lock()
		server := s.server
		s.mu.Unlock()
		if server != nil {
			closeQuietly(server)
		}
	})
}

// closeQuietly ignores the error, because the connection is being abandoned.
func closeQuietly(c net.Conn) { _ = c.Close() }

// serve handles the client's round trips (trips) after the handshake, until either side
// disconnects.
func (s *session) serve() {
	var relaying sync.WaitGroup
	relaying.Go(s.relayFromServer)
	defer relaying.Wait()
	defer s.close()
	for {
		t, err := s.readTrip()
		if errors.Is(err, errTerminated) {
			_, _ = s.server.Write(encode(&pgproto3.Terminate{})) // best effort
		}
		if err != nil {
			return
		}
		if err := s.apply(t, s.proxy.decide(&t.Trip)); err != nil {
			return
		}
	}
}

var errTerminated = errors.New("the client sent Terminate")

func (s *session) readTrip() (*trip, error) {
	t := &trip{rewrite: s.proxy.config.Rewrite}
	for {
		f, err := s.read()
		if err != nil {
			return nil, err
		}
		switch f.kind() {
		case toServerTerminate:
			return nil, errTerminated
		case toServerCopyData, toServerCopyDone, toServerCopyFail:
			continue // like the server, ignore the remains of a failed COPY
		}
		if err := t.add(f, &s.names); err != nil {
			return nil, err
		}
		if f.kind() == toServerFlush {
			if err := s.flush(t); err != nil {
				return nil, err
			}
		}
		if endsTrip(f.kind()) {
			t.Conn, t.InTransaction = s.number, s.status != 'I'
			return t, nil
		}
	}
}

func (s *session) read() (frame, error) {
	if f := s.unread; f != nil {
		s.unread = nil
		return f, nil
	}
	return readFrame(s.fromClient)
}

func (s *session) flush(t *trip) error {
	if _, err := s.expectReply(true, false); err != nil {
		return err
	}
	if _, err := s.server.Write(t.raw[t.sent:]); err != nil {
		return fmt.Errorf("forward: %w", err)
	}
	t.sent = len(t.raw)
	return nil
}

func (s *session) write(b []byte) error {
	s.out.Lock()
	defer s.out.Unlock()
	if _, err := s.out.w.Write(b); err != nil {
		return fmt.Errorf("write to the client: %w", err)
	}
	if err := s.out.w.Flush(); err != nil {
		return fmt.Errorf("write to the client: %w", err)
	}
	return nil
}

// expectReply starts collecting the database's reply to the current trip. If a Flush message from
// the client has already started that, it only updates the reply's options.
func (s *session) expectReply(stream, replay bool) (*reply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.ended != nil {
		return nil, s.mu.ended
	}
	if s.mu.reply == nil {
		s.mu.reply = &reply{copyIn: make(chan struct{}, 1), done: make(chan struct{})}
	}
	s.mu.reply.stream, s.mu.reply.replay = stream, replay
	return s.mu.reply, nil
}

// relayFromServer dispatches the database's messages until the connection closes.
func (s *session) relayFromServer() {
	defer s.close()
	for {
		f, err := readFrame(s.fromServer)
		if err == nil {
			err = s.deliver(f)
		}
		if err == nil {
			continue
		}
		s.mu.Lock()
		s.mu.ended = fmt.Errorf("the database's side ended: %w", err)
		if r := s.mu.reply; r != nil {
			s.mu.reply, r.err = nil, s.mu.ended
			close(r.done)
		}
		s.mu.Unlock()
		return
	}
}

// deliver handles one database message. Messages outside a trip go straight to the client.
func (s *session) deliver(f frame) error {
	s.mu.Lock()
	r, toClient := s.mu.reply, true
	var err error
	if r != nil {
		toClient, err = r.add(f)
	}
	s.mu.Unlock()
	if err != nil {
		return err
	}
	if toClient {
		if err := s.relay(f); err != nil && !s.clientGone.Load() {
			return err
		}
	}
	if r != nil && f.kind() == toClientReady {
		s.mu.Lock()
		s.mu.reply = nil
		s.mu.Unlock()
		close(r.done)
	}
	return nil
}

// relay writes a message to the client. It delays flushing the write buffer while more of the
// database's messages are ready to read.
func (s *session) relay(f frame) error {
	s.out.Lock()
	defer s.out.Unlock()
	if _, err := s.out.w.Write(f); err != nil {
		return err
	}
	if s.fromServer.Buffered() >= frameHeadBytes && f.kind() != toClientReady {
		return nil
	}
	return s.out.w.Flush()
}
