package idemhttp_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// lostClients are the ways to lose a client: it disconnects before the response, disconnects after
// the first byte, or stays connected without reading.
var lostClients = []string{"leaves early", "leaves midway", "stalls"}

// loseClient serves one request on a socket, and waits until the middleware has returned.
func loseClient(t *testing.T, m *idemhttp.Middleware, client string, respond http.HandlerFunc) {
	t.Helper()
	started, done := make(chan struct{}), make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, outer *http.Request) {
		defer close(done)
		m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			close(started)
			if client == "leaves early" {
				<-outer.Context().Done()
			}
			respond(w, r)
		})).ServeHTTP(w, outer)
	}))
	server.Config.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateNew {
			shrinkBuffers(t, c)
		}
	}
	server.Start()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	shrinkBuffers(t, conn)
	_, _ = io.WriteString(conn, "POST / HTTP/1.1\r\nHost: example.com\r\nX-Account: acme\r\nIdempotency-Key: k1\r\n\r\n")
	receive(t, started)
	if client == "leaves midway" {
		_, _ = conn.Read(make([]byte, 1))
	}
	if client != "stalls" {
		_ = conn.Close()
	}
	receive(t, done)
	server.Close() // not deferred, because it would wait for a handler that hangs
}

// shrinkBuffers makes a response of one MiB block its writer if the client does not read.
func shrinkBuffers(t *testing.T, c net.Conn) {
	t.Helper()
	const size = 32 << 10
	if tcp, ok := c.(*net.TCPConn); !ok || errors.Join(tcp.SetReadBuffer(size), tcp.SetWriteBuffer(size)) != nil {
		t.Errorf("cannot shrink the buffers of a %T", c)
	}
}

func abortOn(err error) {
	if err != nil {
		panic(http.ErrAbortHandler)
	}
}

// The retry is a replay only if the first request's response was stored.
func TestLostClientCannotPreventTheCompletion(t *testing.T) {
	t.Parallel()
	body, file := make([]byte, 1<<20), filepath.Join(t.TempDir(), "export")
	if err := os.WriteFile(file, body, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, respond := range map[string]http.HandlerFunc{
		"ServeFile": func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, file) },
		"ServeContent": func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "export", time.Time{}, bytes.NewReader(body))
		},
		"Copy and Flush": func(w http.ResponseWriter, _ *http.Request) {
			_, err := io.Copy(w, bytes.NewReader(body))
			abortOn(err)
			abortOn(http.NewResponseController(w).Flush())
		},
		"gzip": func(w http.ResponseWriter, _ *http.Request) {
			z, _ := gzip.NewWriterLevel(w, gzip.NoCompression)
			_, _ = z.Write(body)
			abortOn(z.Close())
		},
	} {
		for _, client := range lostClients {
			t.Run(name+"/"+client, func(t *testing.T) {
				t.Parallel()
				m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
					if client == "stalls" {
						c.SlowClientTimeout = 200 * time.Millisecond
					}
				})
				loseClient(t, m, client, respond)
				wantReplay(t, post(m.Wrap(createdHandler()), "/", ""), true)
			})
		}
	}
}

func idleEvents(w http.ResponseWriter, r *http.Request) {
	_, _ = io.WriteString(w, "data: 1\n\n")
	_ = http.NewResponseController(w).Flush()
	<-r.Context().Done()
}

func endlessCopy(w http.ResponseWriter, _ *http.Request) {
	_, err := io.Copy(w, rand.Reader)
	abortOn(err)
}

func withShortSlowClientTimeout(c *idemhttp.Config) { c.SlowClientTimeout = 25 * time.Millisecond }

func TestEndlessStreamEndsAndCompletesWhenItsClientIsLost(t *testing.T) {
	t.Parallel()
	for name, respond := range map[string]http.HandlerFunc{"idle": idleEvents, "busy": endlessCopy} {
		for _, client := range lostClients {
			if name == "idle" && client == "stalls" {
				continue // that client keeps up
			}
			t.Run(name+"/"+client, func(t *testing.T) {
				t.Parallel()
				m, _ := newMiddlewareAndServer(t, withShortSlowClientTimeout)
				loseClient(t, m, client, respond)
				retry := post(m.Wrap(createdHandler()), "/", "")
				wantReplay(t, retry, true)
				if retry.Body.Len() > 0 {
					t.Errorf("replayed a partial body: %q", retry.Body)
				}
			})
		}
	}
}

func TestInterruptedStreamRollsBack(t *testing.T) {
	t.Parallel()
	backend := &idemhttp.Transactional[bool]{Apply: func(ctx context.Context, _ warifu.Event, run func(context.Context, bool) (warifu.Completion, error)) (warifu.Result, error) {
		_, err := run(ctx, true)
		if err == nil {
			t.Error("the handler returned no error, so the transaction would commit")
		}
		return warifu.Result{}, err
	}}
	loseClient(t, newMiddleware(t, backend, withShortSlowClientTimeout), "leaves early", idleEvents)
}
