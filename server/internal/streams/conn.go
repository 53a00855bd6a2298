package streams

import (
	"bufio"
	"bytes"
	"context"
	"net"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/stream"
)

// responseBytesKept is the largest response buffer that a connection keeps for its next call.
const responseBytesKept = 64 << 10

// conn is a stream: a long-lived client connection that carries one RPC after another. One
// goroutine reads a call, runs it and writes the response.
type conn struct {
	cfg     *Config
	store   *storeDistance
	peer    string
	expired func() bool
	in      *bufio.Reader
	out     bytes.Buffer
	partner partner
	// admitBy is the read deadline until a call has passed the interceptors, and zero afterwards.
	admitBy time.Time

	// mu keeps the serve method from overwriting a socket deadline that the drain method has set
	// for a shutdown.
	mu struct {
		sync.Mutex
		socket   net.Conn // set before the server tracks the stream
		idle     bool
		requests int
		draining bool
		closing  bool
	}
}

func now() time.Time { return time.Now() } //nolint:forbidigo // socket deadlines and latencies use the real clock

func deadlineIn(d time.Duration) time.Time { return now().Add(d) }

// drain ends the stream once its current call is done, or at once if it is idle. If closing is
// true, the current call must finish reading and writing within closeTimeout.
func (c *conn) drain(closing bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.draining, c.mu.closing = true, c.mu.closing || closing
	switch {
	case c.mu.idle:
		_ = c.mu.socket.SetReadDeadline(now()) // wakes the idle read; fails only on a closed socket
	case closing:
		_ = c.mu.socket.SetDeadline(deadlineIn(closeTimeout)) // fails only on a closed socket
	}
}

// setIdle marks the stream as idle or busy, and sets the matching read deadline. It returns false
// if the stream is draining or closed.
func (c *conn) setIdle(idle bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.idle = idle
	timeout := c.cfg.CallTimeout
	if idle {
		timeout = idleTimeout
		c.mu.requests++
	}
	deadline := c.admitBy
	if deadline.IsZero() {
		deadline = deadlineIn(timeout)
	}
	return !c.mu.draining && c.mu.socket.SetReadDeadline(deadline) == nil
}

// admit gives a stream the usual deadlines, once a call has shown a valid key.
func (c *conn) admit() {
	if c.admitBy.IsZero() {
		return
	}
	c.admitBy = time.Time{}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.closing {
		_ = c.mu.socket.SetReadDeadline(deadlineIn(c.cfg.CallTimeout)) // fails only on a closed socket
	}
}

func (c *conn) write(b []byte) error {
	c.mu.Lock()
	timeout := c.cfg.CallTimeout
	if c.mu.closing {
		timeout = closeTimeout
	}
	socket := c.mu.socket
	err := socket.SetWriteDeadline(deadlineIn(timeout))
	c.mu.Unlock()
	if err == nil {
		_, err = socket.Write(b)
	}
	return err
}

func (c *conn) serve(ctx context.Context) {
	defer c.partner.stop()
	defer c.startPings()()
	for c.setIdle(true) {
		if _, err := c.in.Peek(1); err != nil || !c.setIdle(false) {
			break
		}
		if c.expired() {
			c.skipRequest()
			break
		}
		if !c.serveRequest(ctx) {
			return
		}
	}
	_ = c.write(emptyFrame(stream.GoAway)) // the client may have closed the stream
}

func emptyFrame(kind stream.Kind) []byte {
	var b bytes.Buffer
	stream.BeginFrame(&b, kind)
	return b.Bytes()
}

// startPings sends a Ping at each interval in which one request has been running throughout.
func (c *conn) startPings() (stop func()) {
	var pinging sync.WaitGroup
	done := make(chan struct{})
	pinging.Go(func() {
		ticker := time.NewTicker(pingInterval)
		defer ticker.Stop()
		for last := 0; ; {
			select {
			case <-done:
				return
			case <-ticker.C:
			}
			c.mu.Lock()
			slow := !c.mu.idle && c.mu.requests == last
			last = c.mu.requests
			c.mu.Unlock()
			if slow && c.write(emptyFrame(stream.Ping)) != nil {
				return
			}
		}
	})
	return func() {
		close(done)
		pinging.Wait()
	}
}

// skipRequest reads a request without running it. Closing a socket with unread data resets it, and
// the client could then miss the GoAway frame that tells it to resend the request.
func (c *conn) skipRequest() {
	if _, last, err := c.readRequest(); err == nil {
		_, _ = c.in.Discard(last.unread) // the stream ends either way
	}
}

// serveRequest serves one call or a pair, and reports whether the stream can carry more. A failed
// call ends the stream. The client then falls back to ordinary HTTP requests, on which rate limits
// are cheaper to enforce.
func (c *conn) serveRequest(ctx context.Context) bool {
	first, last, err := c.readRequest()
	if err != nil {
		return false
	}
	c.partner.out.Reset()
	c.out.Reset()
	c.out.Write(make([]byte, stream.ElapsedBytes)) // room for that frame
	began := now()
	if first != nil {
		c.partner.start(ctx, first)
	}
	ok := last.run(ctx)
	// Closing a socket with unread data resets it and can discard the response.
	if _, err := c.in.Discard(last.unread); err != nil {
		return false
	}
	start := stream.ElapsedBytes // of the bytes to write
	if first != nil {
		ok = c.partner.wait(func() { err, start = c.write(c.out.Bytes()[start:]), c.out.Len() }) && ok
		c.out.Write(first.out.Bytes())
	}
	if ended := now(); ok && c.store.observe(last.committed, began, ended) && start == stream.ElapsedBytes {
		stream.PutElapsed(c.out.Bytes()[:start], ended.Sub(began))
		start = 0
	}
	if err == nil {
		err = c.write(c.out.Bytes()[start:])
	}
	for _, b := range []*bytes.Buffer{&c.out, &c.partner.out} {
		if b.Cap() > responseBytesKept {
			*b = bytes.Buffer{}
		}
	}
	return ok && err == nil
}

// readRequest reads a request up to its last message. The first result is nil unless it is a pair.
func (c *conn) readRequest() (first, last *call, err error) {
	if prefix, _ := c.in.Peek(1); stream.Kind(prefix[0]) == stream.Pair { // the serve method has waited for this byte
		if _, err := c.expect(stream.Pair, 0); err != nil {
			return nil, nil, err
		}
		if first, err = c.readHeader(&c.partner.out, stream.PairBytesMax); err != nil {
			return nil, nil, err
		}
		if err := first.buffer(&c.partner.message); err != nil {
			return nil, nil, err
		}
	}
	last, err = c.readHeader(&c.out, c.cfg.MessageBytesMax)
	return first, last, err
}

// readHeader reads a call's Header frame and the prefix of its Message frame.
func (c *conn) readHeader(out *bytes.Buffer, messageBytesMax int) (*call, error) {
	size, err := c.expect(stream.Header, c.cfg.HeaderBytesMax)
	if err != nil {
		return nil, err
	}
	payload, err := stream.ReadPayload(c.in, size)
	if err != nil {
		return nil, err
	}
	rpc := &call{cfg: c.cfg, source: c, out: out}
	rpc.info.PeerAddr, rpc.info.Protocol, rpc.info.Codec = c.peer, connect.ProtocolNameConnect, connect.CodecNameProto
	if rpc.procedure, rpc.timeout, err = stream.ParseHeader(payload, c.cfg.CallTimeout, rpc.info.RequestHeader()); err != nil {
		return nil, err
	}
	rpc.unread, err = c.expect(stream.Message, messageBytesMax)
	return rpc, err
}

func (c *conn) expect(want stream.Kind, sizeMax int) (size int, err error) {
	kind, size, err := stream.ReadPrefix(c.in, sizeMax)
	if err == nil && kind != want {
		err = stream.ErrMalformed
	}
	return size, err
}
