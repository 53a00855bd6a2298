package simulation

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// This file simulates TCP connections on virtual time, which faults can stall or reset.

// windowBytes bounds unread data, so that a peer that stops reading blocks the writer. Links to
// Warifu have no bound, because a blocked HTTP/2 writer holds a mutex and stops virtual time.
const windowBytes = 128 << 10

var address = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} // only reported; no socket is opened

// link is a TCP connection. Unlike net.Pipe it has buffers and latency, so that a write
// to a silent peer succeeds.
type link struct {
	network        *network
	client, server *conn
	latency        time.Duration

	sync.Mutex
	changed       sync.Cond
	reset, silent bool // a silent link delivers nothing, and reports no error
}

// conn is one end of a link.
type conn struct {
	*link
	owner           *process // nil outside the simulated hosts
	peer            *conn
	inbox           []segment
	unread          int
	closed          bool
	readBy, writeBy time.Time
}

type segment struct {
	data    []byte
	arrives time.Time
}

// update changes the link and wakes its readers and writers.
func (l *link) update(change func()) {
	l.Lock()
	defer l.Unlock()
	change()
	l.changed.Broadcast()
}

func (l *link) wake() { l.update(func() {}) }

// wait blocks until the link changes or one of the non-zero times comes.
func (l *link) wait(times ...time.Time) {
	for _, t := range times {
		if !t.IsZero() {
			defer time.AfterFunc(time.Until(t), l.wake).Stop()
		}
	}
	l.changed.Wait()
}

// toWarifu reports whether the link leads from a worker to a server.
func (l *link) toWarifu() bool { return l.client.owner != nil && l.server.owner.service == nil }

func (l *link) stalled() bool {
	from := l.client.owner
	return l.silent || l.server.owner.paused.active() || from != nil && from.paused.active() || l.toWarifu() && from.partitioned.active()
}

func (c *conn) check(op string, deadline time.Time) error {
	var err error
	switch {
	case c.closed:
		err = net.ErrClosed
	case c.reset && (!c.silent || c.owner != nil && c.owner.exited()):
		err = syscall.ECONNRESET
	case !deadline.IsZero() && !time.Now().Before(deadline):
		err = os.ErrDeadlineExceeded
	default:
		return nil
	}
	return &net.OpError{Op: op, Net: "tcp", Err: err}
}

func (c *conn) Read(b []byte) (int, error) {
	c.Lock()
	defer c.Unlock()
	for {
		switch err := c.check("read", c.readBy); {
		case err != nil:
			return 0, err
		case c.stalled(), len(c.inbox) == 0 && !c.peer.closed:
			c.wait(c.readBy)
		case len(c.inbox) == 0:
			return 0, io.EOF
		case time.Now().Before(c.inbox[0].arrives):
			c.wait(c.readBy, c.inbox[0].arrives)
		default:
			first := &c.inbox[0]
			n := copy(b, first.data)
			if first.data = first.data[n:]; len(first.data) == 0 {
				c.inbox = c.inbox[1:]
			}
			if c.unread >= windowBytes {
				c.changed.Broadcast()
			}
			c.unread -= n
			return n, nil
		}
	}
}

func (c *conn) Write(b []byte) (sent int, err error) {
	c.Lock()
	defer c.Unlock()
	defer c.changed.Broadcast()
	if c == c.server && c.toWarifu() && c.peer.owner.lossy.active() && c.network.chance(0.5) {
		c.reset = true
	}
	for sent < len(b) {
		switch err := c.check("write", c.writeBy); {
		case err != nil:
			return sent, err
		case c.peer.closed && !c.stalled():
			return sent, &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
		case c.peer.unread >= windowBytes && !c.toWarifu():
			c.changed.Broadcast()
			c.wait(c.writeBy)
		default:
			n := min(len(b)-sent, windowBytes)
			c.peer.inbox = append(c.peer.inbox, segment{append([]byte(nil), b[sent:sent+n]...), time.Now().Add(c.latency)})
			c.peer.unread += n
			sent += n
		}
	}
	return sent, nil
}

func (c *conn) Close() error {
	c.update(func() {
		if c.closed = true; c.peer.closed {
			c.network.links.Delete(c.link)
		}
	})
	return nil
}

func (c *conn) SetDeadline(t time.Time) error {
	c.update(func() { c.readBy, c.writeBy = t, t })
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.update(func() { c.readBy = t })
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.update(func() { c.writeBy = t })
	return nil
}

func (*conn) LocalAddr() net.Addr  { return address }
func (*conn) RemoteAddr() net.Addr { return address }
