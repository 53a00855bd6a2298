package server_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server"
)

// gzippedMiB is a MiB of zeros. Its repetitions are valid gzip too.
var gzippedMiB = sync.OnceValue(func() []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	if _, err := io.CopyN(z, zeros{}, 1<<20); err != nil {
		panic(err)
	}
	if err := z.Close(); err != nil {
		panic(err)
	}
	return b.Bytes()
})

// bomb is a MiB that would expand to about a GiB.
var bomb = sync.OnceValue(func() []byte { return bytes.Repeat(gzippedMiB(), 1<<20/len(gzippedMiB())+1)[:1<<20] })

// The response arrives before the body has, so nothing can have been decompressed.
func TestCompressedRequestIsRejectedBeforeItsBodyIsRead(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		contentType, encoding string
		status                int
		grpcStatus            string
	}{
		{"application/proto", "Content-Encoding", http.StatusNotImplemented, ""},
		{"application/json", "Content-Encoding", http.StatusNotImplemented, ""},
		{"application/grpc", "Grpc-Encoding", http.StatusOK, "12"}, // 12 is UNIMPLEMENTED
		{"application/grpc-web", "Grpc-Encoding", http.StatusOK, "12"},
	} {
		for _, http2 := range []bool{false, true} {
			if tt.contentType == "application/grpc" && !http2 {
				continue // gRPC is for HTTP/2
			}
			t.Run(fmt.Sprintf("%s/%v", tt.contentType, http2), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					w := newHTTPFixture(t, &slowStore{})
					header := http.Header{"Content-Type": {tt.contentType}, tt.encoding: {"gzip"}, "Authorization": {"Bearer " + w.keys["shop"]}}
					if status, grpcStatus := w.sendPartialBomb(http2, header); status != tt.status || grpcStatus != tt.grpcStatus {
						t.Errorf("status %d, Grpc-Status %q; want %d and %q", status, grpcStatus, tt.status, tt.grpcStatus)
					}
				})
			})
		}
	}
}

// sendPartialBomb sends only the first KiB of a bomb, and waits for the response.
func (w *httpFixture) sendPartialBomb(http2 bool, header http.Header) (status int, grpcStatus string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), headersWithin)
	defer cancel()
	body, in := io.Pipe()
	defer context.AfterFunc(ctx, func() { _ = in.Close() })() // unblocks a reader of the body
	defer in.Close()                                          //nolint:errcheck // a pipe
	go func() { _, _ = in.Write(bomb()[:1024]) }()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://warifu.test"+warifuv1connect.ClaimServiceClaimProcedure, body)
	if err != nil {
		w.t.Fatal(err)
	}
	req.ContentLength, req.Header = int64(len(bomb())), header
	res, err := (&http.Client{Transport: w.transport(http2)}).Do(req)
	if err != nil {
		w.t.Fatal(err)
	}
	defer res.Body.Close() //nolint:errcheck // read to its end
	if _, err := io.Copy(io.Discard, res.Body); err != nil {
		w.t.Fatal(err)
	}
	return res.StatusCode, res.Header.Get("Grpc-Status") + res.Trailer.Get("Grpc-Status")
}

// attack sends gzip bombs with a tenant's key, and holds connections whose headers
// and bodies arrive byte by byte.
type attack struct {
	srv      *testServer
	address  string
	cancel   context.CancelFunc
	all      sync.WaitGroup
	errs     chan error
	rejected atomic.Int64 // bombs
}

const (
	slowConns  = 200
	bombPause  = 100 * time.Millisecond
	bombPart   = 1 << 20 / 10 // a MiB a second
	attackTick = 50 * time.Millisecond
)

func (r *testServer) attack(address string) *attack {
	ctx, cancel := context.WithCancel(r.t.Context())
	a := &attack{srv: r, address: address, cancel: cancel, errs: make(chan error, slowConns+1)}
	headers := []byte("POST / HTTP/1.1\r\nHost: warifu.test\r\nX: ")
	for n := range slowConns {
		start, rest := headers, []byte("x")
		if n%2 == 0 {
			start, rest = claimHead(r.keys["other"], 1000), []byte(" ")
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
		if err != nil {
			r.t.Fatal(err)
		}
		a.all.Go(func() { a.drip(ctx, conn, start, rest) })
	}
	a.all.Go(func() { a.bomb(ctx) })
	return a
}

func (a *attack) drip(ctx context.Context, conn net.Conn, start, rest []byte) {
	defer conn.Close() //nolint:errcheck // the server may have closed it
	ticker := time.NewTicker(attackTick)
	defer ticker.Stop()
	for _, err := conn.Write(start); err == nil; _, err = conn.Write(rest) {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

func (a *attack) bomb(ctx context.Context) {
	client := a.srv.httpClient(false)
	ticker := time.NewTicker(bombPause)
	defer ticker.Stop()
	for ctx.Err() == nil {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+a.address+warifuv1connect.ClaimServiceClaimProcedure, bytes.NewReader(bomb()[:bombPart]))
		if err != nil {
			a.errs <- err
			return
		}
		req.Header = http.Header{"Content-Type": {"application/proto"}, "Content-Encoding": {"gzip"}, "Authorization": {"Bearer " + a.srv.keys["other"]}}
		res, err := client.Do(req)
		if err == nil {
			_, err = io.Copy(io.Discard, res.Body)
			err = errors.Join(err, res.Body.Close())
			if res.StatusCode != http.StatusNotImplemented {
				a.errs <- fmt.Errorf("a bomb got status %d, want 501", res.StatusCode)
				return
			}
			a.rejected.Add(1)
		}
		if err != nil && ctx.Err() == nil {
			a.errs <- err
			return
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

func (a *attack) end() {
	a.cancel()
	a.all.Wait()
	close(a.errs)
	for err := range a.errs {
		a.srv.t.Error(err)
	}
}

// One tenant sends gzip bombs and holds 200 slow connections. The "neighbours"
// benchmark of loadtest/bench measures the effect on other tenants' speed.
func TestOtherTenantsClaimsAreGrantedDuringAnAttack(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: holds hundreds of TCP connections under load")
	}
	t.Parallel()
	const claimsMin, bombsMin = 100, 3
	r := newTestServer(t, withQuota(t, 1000), func(c *server.Config) { c.Logger = nil })
	url, _ := r.listen()
	c := warifuv1connect.NewClaimServiceClient(connect.NewClient(
		connecthttp.NewTransport(r.httpClient(false), url, connecthttp.WithCompressors()), bearer(r.keys["shop"])))
	a := r.attack(strings.TrimPrefix(url, "http://"))
	defer a.end()
	// An error in a.errs ends the loop early, and a.end reports it.
	for n := 0; (n < claimsMin || a.rejected.Load() < bombsMin) && len(a.errs) == 0; n++ {
		res, err := c.Claim(t.Context(), claimRequest(uuid.New().String(), uuid.New().String()))
		if err != nil || res.GetDecision() != warifuv1.Decision_DECISION_GRANTED {
			t.Fatalf("claim %d: got %v, %v; want GRANTED", n, res, err)
		}
	}
}
