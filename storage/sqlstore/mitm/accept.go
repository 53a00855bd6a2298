package mitm

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	dialTimeout           = 10 * time.Second
	cancelTimeout         = 10 * time.Second // bounds forwarding a PostgreSQL CancelRequest, including the dial
	encryptionRequestsMax = 2                // a client may request TLS and GSSAPI encryption once each
)

func (p *Proxy) accept(ctx context.Context, listener net.Listener) {
	for {
		client, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue // one connection failed, not the listener
		}
		s, ok := p.register(client)
		if !ok {
			closeQuietly(client)
			continue
		}
		p.running.Go(func() {
			defer p.unregister(s)
			defer s.close()
			if ready, err := s.handshake(ctx); err == nil && ready {
				s.serve()
			}
		})
	}
}

// register creates a session for a client connection, and tracks it so that Proxy.Cut and
// Proxy.Close can close it.
func (p *Proxy) register(client net.Conn) (*session, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.refusing || p.mu.closed {
		return nil, false
	}
	s := &session{proxy: p, client: client, fromClient: bufio.NewReader(client), closed: make(chan struct{})}
	s.out.w = bufio.NewWriter(client)
	s.names = names{statements: map[string]*statement{}, portals: map[string]string{}}
	p.mu.sessions[s] = struct{}{}
	return s, true
}

func (p *Proxy) unregister(s *session) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.sessions, s)
	p.broadcastLocked()
}

func dial(ctx context.Context, upstream string) (net.Conn, error) {
	d := net.Dialer{Timeout: dialTimeout}
	c, err := d.DialContext(ctx, "tcp", upstream)
	if err != nil {
		return nil, fmt.Errorf("dial the database: %w", err)
	}
	return c, nil
}

// handshake handles the connection's startup. It returns false for a CancelRequest connection.
func (s *session) handshake(ctx context.Context) (bool, error) {
	for range encryptionRequestsMax + 1 {
		code, body, err := readStartup(s.fromClient)
		if err != nil {
			return false, err
		}
		switch code {
		case codeSSL, codeGSSEnc:
			if err := s.write([]byte{'N'}); err != nil {
				return false, err
			}
		case codeCancel:
			s.proxy.count(func(st *Stats) { st.Cancels++ })
			return false, s.forwardCancel(ctx, body)
		default:
			return true, s.forwardStartup(ctx, body)
		}
	}
	return false, errors.New("too many encryption requests")
}

// forwardCancel sends a CancelRequest on a separate connection, and waits for the database to close
// it.
func (s *session) forwardCancel(ctx context.Context, body []byte) error {
	ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
	defer cancel()
	if err := s.connect(ctx); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, s.close)()
	if _, err := s.server.Write(withLength(body)); err != nil {
		return fmt.Errorf("forward a cancel: %w", err)
	}
	_, err := io.Copy(io.Discard, s.server)
	return err
}

func withLength(body []byte) []byte {
	n := uint32(len(body)) + 4 //nolint:gosec // G115: readStartup has limited the body's length
	return append(binary.BigEndian.AppendUint32(nil, n), body...)
}

// connect dials the database, unless the session was ended meanwhile.
func (s *session) connect(ctx context.Context) error {
	server, err := dial(ctx, s.proxy.config.Upstream)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.server = server
	s.mu.Unlock()
	s.fromServer = bufio.NewReader(server)
	select {
	case <-s.closed: // s.close may have run before s.server was set, and so missed this connection
		closeQuietly(server)
		return errDropped
	default:
		return nil
	}
}

// forwardStartup connects to the database, and relays startup and authentication until
// ReadyForQuery.
func (s *session) forwardStartup(ctx context.Context, body []byte) error {
	s.number = s.proxy.connected()
	s.startup = &pgproto3.StartupMessage{}
	if err := s.startup.Decode(body); err != nil {
		return fmt.Errorf("read the startup message: %w", err)
	}
	if reject := s.proxy.config.RejectParameter; reject != nil {
		for name := range s.startup.Parameters {
			if code, message := reject(name); code != "" {
				return errors.Join(errDropped, s.write(encode(&pgproto3.ErrorResponse{Severity: "FATAL", Code: code, Message: message})))
			}
		}
	}
	for _, name := range s.proxy.config.DropParameters {
		delete(s.startup.Parameters, name)
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	if _, err := s.server.Write(encode(s.startup)); err != nil {
		return fmt.Errorf("forward the startup message: %w", err)
	}
	for {
		f, err := readFrame(s.fromServer)
		if err != nil {
			return err
		}
		if f.kind() == toClientReady {
			s.status = 'I'
			return s.write(append(s.proxy.announcements(), f...))
		}
		if err := s.write(f); err != nil {
			return err
		}
		if !isAuthChallenge(f) {
			continue
		}
		credentials, err := readFrame(s.fromClient)
		if err != nil {
			return err
		}
		if _, err := s.server.Write(credentials); err != nil {
			return fmt.Errorf("forward the authentication: %w", err)
		}
	}
}

// isAuthChallenge reports whether f is an authentication message that needs a response.
func isAuthChallenge(f frame) bool {
	if f.kind() != toClientAuthentication || len(f.body()) < 4 {
		return false
	}
	noResponse := []uint32{pgproto3.AuthTypeOk, pgproto3.AuthTypeSASLFinal}
	return !slices.Contains(noResponse, binary.BigEndian.Uint32(f.body()))
}
