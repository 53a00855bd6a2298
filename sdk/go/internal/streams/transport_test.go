package streams

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/sdk/go/internal/liveness"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
)

// A client moves from HTTP calls to a pool of WebSocket streams once it is busy: after busyCalls (32)
// calls within busyWindow. offered(d) counts an HTTP call of duration d whose response offered a
// stream. take gets an idle stream from the pool, and put returns one.

// A busy client makes few HTTP calls once it has a stream. They must still grow the pool.
func TestCallsOnStreamsCountAsBusy(t *testing.T) {
	for pause, want := range map[time.Duration]bool{0: true, 2 * busyWindow: false} {
		synctest.Test(t, func(t *testing.T) {
			dialed := false
			transport := New(Config{URL: "http://127.0.0.1", Logger: slog.New(slog.DiscardHandler), HTTP: &http.Transport{
				DialContext: func(context.Context, string, string) (net.Conn, error) { dialed = true; return nil, net.ErrClosed },
			}})
			defer transport.Close()
			for range busyCalls {
				transport.put(&conn{used: time.Now()})
				transport.take()
			}
			time.Sleep(pause)
			transport.offered(0)
			if synctest.Wait(); dialed != want {
				t.Errorf("after %v: dialed %t, want %t", pause, dialed, want)
			}
		})
	}
}

// A call counts once more for each 20 ms that it took, and at most 4 times. So 32, 32/2 or 32/4 calls
// open a stream.
func TestSlowCallsOpenAStreamSooner(t *testing.T) {
	for took, want := range map[time.Duration]int{0: 32, 19 * time.Millisecond: 32, 20 * time.Millisecond: 16, time.Minute: 8} {
		synctest.Test(t, func(t *testing.T) {
			transport, calls := newTransportUpgradingAfter(t, 0), 0
			var c *conn
			for ; c == nil && calls < 100; calls++ {
				transport.offered(took)
				synctest.Wait()
				c = transport.take()
			}
			if c != nil {
				c.close()
			}
			if calls != want {
				t.Errorf("a stream opened after %d calls of %v, want %d", calls, took, want)
			}
		})
	}
}

// slowHTTP is a fallback transport whose calls take the given time and offer an upgrade.
type slowHTTP struct {
	*call
	took time.Duration
}

func (s slowHTTP) NewClientStream(context.Context, connect.Spec) (connect.ClientStream, error) {
	return s, nil
}

func (s slowHTTP) Receive(any) error {
	time.Sleep(s.took)
	s.info.ResponseHeader().Set(stream.OfferHeader, stream.Protocol)
	s.info.ResponseHeader().Set(stream.SubprotocolHeader, stream.Subprotocol)
	return nil
}

func TestMeasuredHTTPLatencyOpensAStreamSooner(t *testing.T) {
	for took, wantStream := range map[time.Duration]bool{0: false, 20 * time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			transport := newTransportUpgradingAfter(t, 0)
			for range busyCalls / 2 {
				ctx, _ := connect.NewClientContext(t.Context())
				c := &call{ctx: ctx, transport: transport}
				transport.cfg.Fallback = slowHTTP{c, took}
				if err := c.Receive(nil); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			c := transport.take()
			if c != nil {
				c.close()
			}
			if (c != nil) != wantStream {
				t.Errorf("calls of %v: stream %t, want %t", took, c != nil, wantStream)
			}
		})
	}
}

// pipeListener connects a Transport to an HTTP server without a network, as synctest requires.
type pipeListener struct {
	net.Listener
	accepted chan net.Conn
}

func (l pipeListener) Accept() (net.Conn, error) {
	if c, open := <-l.accepted; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (pipeListener) Close() error { return nil }

// newTransportServedBy returns a Transport whose upgrade requests go to the handler.
func newTransportServedBy(t *testing.T, log io.Writer, handler http.HandlerFunc) *Transport {
	t.Helper()
	listener := pipeListener{accepted: make(chan net.Conn)}
	var serving sync.WaitGroup
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serving.Add(1)
		defer serving.Done()
		handler(w, r)
	})}
	serving.Go(func() { _ = server.Serve(listener) })
	transport := New(Config{URL: "http://127.0.0.1", Logger: slog.New(slog.NewTextHandler(log, nil)), HTTP: &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			listener.accepted <- server
			return client, nil
		},
	}})
	t.Cleanup(func() {
		transport.Close()
		close(listener.accepted)
		serving.Wait()
	})
	return transport
}

// acceptAndSend accepts an upgrade, sends the frames, and waits for the client to close the stream.
func acceptAndSend(frames ...stream.Kind) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		socket, err := streamsocket.Accept(w, r)
		if err != nil {
			return // the dial fails
		}
		for _, kind := range frames {
			_, _ = socket.Write([]byte{byte(kind), 0, 0, 0, 0})
		}
		_, _ = io.Copy(io.Discard, socket)
		_ = socket.Close()
	}
}

// newTransportUpgradingAfter returns a Transport whose server accepts each upgrade after the delay.
func newTransportUpgradingAfter(t *testing.T, delay time.Duration) *Transport {
	t.Helper()
	return newTransportServedBy(t, io.Discard, func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(delay)
		acceptAndSend(stream.Ping)(w, r)
	})
}

// replace dials a successor for a stream that the server has closed. A call waits for it for at most
// replaceTimeout, or half of the call's own timeout.
func TestCallWaitsBrieflyForAReplacementStream(t *testing.T) {
	for name, tc := range map[string]struct {
		upgrade, timeout, wantWait time.Duration
		wantStream                 bool
	}{
		"the dial has just ended":  {upgrade: 0, timeout: time.Minute, wantWait: 0, wantStream: true},
		"the dial ends in time":    {upgrade: 2 * time.Second, timeout: time.Minute, wantWait: 2 * time.Second, wantStream: true},
		"the dial is too slow":     {upgrade: 4 * time.Second, timeout: time.Minute, wantWait: replaceTimeout},
		"the call has little time": {upgrade: 2 * time.Second, timeout: 2 * time.Second, wantWait: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				transport := newTransportUpgradingAfter(t, tc.upgrade)
				ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
				defer cancel()
				start := time.Now()
				transport.replace()
				synctest.Wait()
				c := transport.awaitReplacement(ctx)
				if c != nil {
					defer c.close()
				}
				if waited := time.Since(start); (c != nil) != tc.wantStream || waited != tc.wantWait {
					t.Errorf("stream %t after %v, want %t after %v", c != nil, waited, tc.wantStream, tc.wantWait)
				}
			})
		})
	}
}

// A hedge repeats a slow request. It asks for a new connection, to reach another server.
func TestHedgeDoesNotUseAnOpenStream(t *testing.T) {
	fallback := slowHTTP{}
	transport := New(Config{URL: "http://127.0.0.1", Fallback: fallback, HTTP: &http.Transport{}})
	defer transport.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for ctx, wantHTTP := range map[context.Context]bool{ctx: false, liveness.WithNewConnection(ctx): true} {
		s, err := transport.NewClientStream(ctx, connect.Spec{Procedure: "/warifu.v1.ClaimService/Extend"})
		if gotHTTP := s == fallback; err != nil || gotHTTP != wantHTTP {
			t.Errorf("got HTTP %t and error %v, want HTTP %t", gotHTTP, err, wantHTTP)
		}
	}
}
