package server_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/storagetest"
)

// nginx cuts off the stream to a frozen server 2 s before an HTTP call to it times out, and only then
// removes the server. An open breaker would fail claims, or run them unprotected, beside a healthy server.
// The SDK's circuit breaker must therefore count the HTTP call's timeout, but not the lost stream.
func TestLostStreamDoesNotCountTowardsTheBreaker(t *testing.T) {
	t.Parallel()
	r := newStreamFixture(t, true)
	c := r.sdkClient(r.url, warifu.WithTimeout(2*time.Second))
	release := r.warmUpOneStream(c)
	frozen, thaw := context.WithCancel(t.Context())
	defer thaw()
	stuck := make(chan struct{}, 2)
	r.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
		stuck <- struct{}{}
		return storagetest.Fault{Then: func() { <-frozen.Done() }}
	})
	// The first claim hangs on the only stream, and the second on HTTP.
	var claiming sync.WaitGroup
	claim := func() {
		if _, err := c.Claim(t.Context(), r.nextEvent()); !errors.Is(err, warifu.ErrOutcomeUnknown) {
			t.Errorf("claim on the frozen server: %v, want an unknown outcome", err)
		}
	}
	claiming.Go(claim)
	<-stuck
	before := r.batches.Load()
	claiming.Go(claim)
	poll.Eventually(t, "the second claim uses HTTP", func() bool { return r.batches.Load() > before })
	r.cutStreams()
	claiming.Wait()
	r.injectFaults(nil)
	thaw()
	release()
	if _, err := c.Claim(t.Context(), r.nextEvent()); err != nil {
		t.Errorf("claim after one timeout: %v", err)
	}
}

// The client must stay on HTTP after that. runAndReplay fails the test if a call fails.
func TestProxyThatCutsOffEveryStreamCostsOneRetry(t *testing.T) {
	t.Parallel()
	r, p := newStreamFixture(t, true), &tcpProxy{cutsStreams: true}
	c, err := warifu.New(p.start(t, r.url), warifu.WithAPIKey(r.keys["shop"]))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	poll.Eventually(t, "the proxy cuts off a stream", func() bool {
		for range 20 {
			r.runAndReplay(c, nil)
		}
		return p.streamsCut.Load() > 0
	})
	for range 50 {
		r.runAndReplay(c, nil)
	}
	if got := r.upgrades.Load(); got > 2 { // a second one can start before the first stream is cut off
		t.Errorf("%d upgrades, want at most 2", got)
	}
}
