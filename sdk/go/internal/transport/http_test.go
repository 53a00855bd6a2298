package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

// countingConn counts writes.
type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// opaque hides a body's concrete type, so that net/http cannot tell that it is in memory.
type opaque struct{ io.Reader }

func (opaque) Close() error { return nil }

func TestRequestHeaderAndBodyAreSentInOneWrite(t *testing.T) {
	t.Parallel()
	sent := strings.Repeat("claim", 6<<10) // 30 KiB, the size of a batch of 200 claims
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got, err := io.ReadAll(r.Body); err != nil || string(got) != sent || r.ContentLength != int64(len(sent)) {
			t.Errorf("the server read %d bytes with Content-Length %d, error %v; want the whole body", len(got), r.ContentLength, err)
		}
		_, _ = io.WriteString(w, "ok")
	}))
	defer server.Close()
	var writes atomic.Int64
	h := newHTTPClient(newHTTPTransport(), 1)
	transport := h.Transport.(singleWriteTransport)
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return countingConn{conn, &writes}, err
	}
	defer transport.CloseIdleConnections()
	for n := int64(1); n <= 3; n++ {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL, opaque{strings.NewReader(sent)})
		if err != nil {
			t.Fatal(err)
		}
		r.ContentLength = int64(len(sent))
		response, err := h.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, response.Body)
		_ = response.Body.Close()
		if got := writes.Load(); got != n {
			t.Fatalf("%d writes for %d requests, want one each", got, n)
		}
	}
}

// The transport buffers a body first. It does not send one that it cannot read in full, and it
// sets GetBody on its copy of the request, so that net/http can resend it on another connection.
func TestOnlyCompleteBodiesAreSentAndCanBeResent(t *testing.T) {
	t.Parallel()
	var seen []*http.Request
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	transport := singleWriteTransport{&http.Transport{Proxy: nil}}
	defer transport.CloseIdleConnections()
	broken := errors.New("broken")
	for name, c := range map[string]struct {
		body io.Reader
		want error
	}{
		"too short": {strings.NewReader("abc"), io.ErrUnexpectedEOF},
		"broken":    {io.MultiReader(strings.NewReader("abc"), errReader{broken}), broken},
		"whole":     {bytes.NewReader([]byte("abcdef")), nil},
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL, opaque{c.body})
		if err != nil {
			t.Fatal(err)
		}
		r.ContentLength = 6
		before := *r
		response, err := transport.RoundTrip(r)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
		if response != nil {
			_ = response.Body.Close()
			seen = append(seen, response.Request)
		}
		if r.Body != before.Body || r.GetBody != nil {
			t.Errorf("%s: the caller's request was changed", name)
		}
	}
	for range 2 {
		body, err := seen[0].GetBody()
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(body); err != nil || string(got) != "abcdef" {
			t.Errorf("GetBody yields %q, %v; want abcdef", got, err)
		}
	}
}

type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }
