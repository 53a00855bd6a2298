package idemhttp_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// exportHandler writes 20 MiB. Like a reverse proxy, it gives up when its context ends.
func exportHandler() *countingHandler {
	return &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
		part := make([]byte, 1<<20)
		for range 20 {
			_, err := w.Write(part)
			if err != nil || r.Context().Err() != nil {
				panic(http.ErrAbortHandler)
			}
		}
	}}
}

func TestStalledClientIsDroppedAndTheResponseStillStored(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"HTTP/1.1", "HTTP/2", "writer without deadlines"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.SlowClientTimeout, c.Wait = time.Second, waitMax })
			h := exportHandler()
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if name == "writer without deadlines" {
					w = struct{ http.ResponseWriter }{w}
				}
				m.Wrap(h).ServeHTTP(w, r)
			}))
			server.EnableHTTP2 = name == "HTTP/2"
			server.StartTLS()
			defer server.Close()
			request := httptest.NewRequest(http.MethodPost, server.URL+"/export", nil)
			request.RequestURI, request.Header = "", http.Header{"X-Account": {"acme"}, headerKey: {"k1"}}
			stalled, err := server.Client().Do(request)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = stalled.Body.Close() }()

			// The first client reads nothing. The retry waits until that client is dropped.
			wantReplay(t, post(m.Wrap(h), "/export", "", onHost("127.0.0.1")), true)
			wantRuns(t, h, 1)
			if _, err := io.Copy(io.Discard, stalled.Body); err == nil {
				t.Error("the partial response looks complete")
			}
		})
	}
}

type slowWriter struct{ http.ResponseWriter }

func (slowWriter) Write(p []byte) (int, error) { time.Sleep(time.Second); return len(p), nil }

// At one write a second, the export would outlast the 5s deadline. The middleware drops the client
// early, so that the handler can finish.
func TestSlowClientIsDroppedBeforeTheRequestDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, _ := newMiddlewareAndServer(t, nil)
		h := exportHandler()
		post(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			defer func() { _ = recover() }() // the aborted connection
			ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
			defer cancel()
			m.Wrap(h).ServeHTTP(slowWriter{w}, r.WithContext(ctx))
		}), "/", "")
		wantReplay(t, post(m.Wrap(h), "/", ""), true)
	})
}
