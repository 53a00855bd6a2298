package main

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
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// The load of the noisy-neighbour experiment. It is generated on the server's machine, so the
// measured slowdown includes the cost of generating it.
const (
	callersQuiet   = 4 // measured callers; few enough to leave CPU for the neighbours
	slowConns      = 200
	slowTick       = time.Second
	bombsPerSecond = 10 // 1 MiB of compressed data per second in total
	bombBytes      = 1 << 20 / bombsPerSecond
)

// neighbours measures how much other traffic slows a tenant's claims: a tenant at 90% of its quota,
// one at ten times its quota, and gzip bombs with slow connections. The callers run in a closed
// loop, so the rate ratio is the inverse of the latency ratio.
func neighbours(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	t, noisy, err := f.startPlatform(ctx)
	if err != nil {
		return nil, err
	}
	quiet := f.side("4 callers alone", t.job("unary", callersQuiet))
	sideWith := func(name string, disturb func(context.Context) error) ratio.Side {
		s := f.side(name, t.job("unary", callersQuiet))
		return ratio.Side{Name: name, Measure: func(ctx context.Context, round int) (sample measure.Sample, err error) {
			err = withBackground(ctx, disturb, func(ctx context.Context) (err error) {
				sample, err = s.Measure(ctx, round)
				return err
			})
			return sample, err
		}}
	}
	const within, over, attacked = "with a tenant at its quota", "with a tenant at 10 times its quota", "with gzip bombs and 200 slow connections"
	e := &ratio.Experiment{Name: f.name, Sides: []ratio.Side{
		quiet,
		sideWith(within, func(ctx context.Context) error { return sendNoise(ctx, t.url, noisy, noisyQuota*9/10) }),
		sideWith(over, func(ctx context.Context) error { return sendNoise(ctx, t.url, noisy, noisyQuota*10) }),
		sideWith(attacked, func(ctx context.Context) error { return sendAbusiveTraffic(ctx, t.url, noisy) }),
	}}
	for name, budget := range map[string]float64{within: 1 / 1.2, over: 1 / 1.2, attacked: 1 / 1.1} {
		e.Comparisons = append(e.Comparisons, ratio.Comparison{ID: f.name, Unit: "claims", Ours: name, Against: quiet.Name, Budget: budget})
	}
	return e, nil
}

// noiseTick is how often the noisy tenant sends the claims that are due.
const noiseTick = 10 * time.Millisecond

// sendNoise sends claims at a fixed rate until ctx is done, even if the server rejects them.
func sendNoise(ctx context.Context, url, key string, perSecond int) error {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConns, transport.MaxIdleConnsPerHost = 0, callersSDK
	defer transport.CloseIdleConnections()
	rpc := warifuv1connect.NewClaimServiceClient(connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: transport}, url, connecthttp.WithCompressors()), bearer(key)))
	slots := make(chan struct{}, callersSDK) // limits the calls in flight
	var calls sync.WaitGroup
	defer calls.Wait()
	ticker := time.NewTicker(noiseTick)
	defer ticker.Stop()
	for due := 0.0; ; due += float64(perSecond) * noiseTick.Seconds() {
		for ; due >= 1; due-- {
			select {
			case slots <- struct{}{}:
				calls.Go(func() {
					defer func() { <-slots }()
					// Rejections are expected.
					_, _ = rpc.Claim(ctx, &warifuv1.ClaimRequest{Consumer: consumer, EventId: uuid.New().String(), AttemptId: uuid.New().String()})
				})
			default: // at the limit: skip this call
			}
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// sendAbusiveTraffic sends gzip bombs and trickles request headers and bodies until ctx is done. It fails if
// the server does not reject a bomb.
func sendAbusiveTraffic(ctx context.Context, url, key string) error {
	bomb, err := gzipBomb(bombBytes)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for n := range slowConns {
		conn, err := (&net.Dialer{}).DialContext(context.WithoutCancel(ctx), "tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			return fmt.Errorf("attack: %w", err)
		}
		start := "POST / HTTP/1.1\r\nHost: bench\r\nX: "
		if n%2 == 0 {
			start = fmt.Sprintf("POST %s HTTP/1.1\r\nHost: bench\r\nContent-Type: application/proto\r\nAuthorization: Bearer %s\r\nContent-Length: 1000\r\n\r\n",
				warifuv1connect.ClaimServiceClaimProcedure, key)
		}
		wg.Go(func() { trickleRequest(ctx, conn, start) })
	}
	ticker := time.NewTicker(time.Second / bombsPerSecond)
	defer ticker.Stop()
	for ctx.Err() == nil {
		if err := sendBomb(ctx, url, key, bomb); err != nil && ctx.Err() == nil {
			return err
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
	return nil
}

func trickleRequest(ctx context.Context, conn net.Conn, start string) {
	defer conn.Close() //nolint:errcheck // the request is abandoned
	ticker := time.NewTicker(slowTick)
	defer ticker.Stop()
	for _, err := conn.Write([]byte(start)); err == nil; _, err = conn.Write([]byte("x")) {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// gzipBomb returns length bytes of concatenated gzip members that expand about a thousandfold.
func gzipBomb(length int) ([]byte, error) {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	if _, err := z.Write(make([]byte, 16<<20)); err != nil {
		return nil, err
	}
	if err := z.Close(); err != nil {
		return nil, err
	}
	return bytes.Repeat(b.Bytes(), length/b.Len()+1)[:length], nil
}

func sendBomb(ctx context.Context, url, key string, bomb []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+warifuv1connect.ClaimServiceClaimProcedure, bytes.NewReader(bomb))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Content-Type": {"application/proto"}, "Content-Encoding": {"gzip"}, "Authorization": {"Bearer " + key}}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusNotImplemented {
		return fmt.Errorf("a gzip bomb returned status %d", resp.StatusCode)
	}
	return nil
}
