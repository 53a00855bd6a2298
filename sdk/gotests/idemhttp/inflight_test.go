package idemhttp_test

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// slowOnce takes d and responds with status on its first run, even if it loses its lease.
// Later runs respond 200 at once.
func slowOnce(d time.Duration, status int) *countingHandler {
	h := &countingHandler{}
	h.handle = func(w http.ResponseWriter, _ *http.Request) {
		if h.runs.Load() == 1 {
			time.Sleep(d)
			w.WriteHeader(status)
		}
	}
	return h
}

// Renewals fail, so the 30s lease expires while the handler runs for 50s. A retry in the same
// process must not run beside it, even if the server grants the retry a takeover.
func TestRetryDoesNotRunBesideAHandlerThatLostItsLease(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		retryAt      time.Duration
		first, retry int // the statuses of the first request and of the retry
		runs         int32
	}{
		// A retry waits for up to 30s. "takes over" means that it is granted the expired lease.
		"after the loss":            {40 * time.Second, 201, 409, 1},
		"waits for the response":    {25 * time.Second, 201, 201, 1},
		"takes over a success":      {time.Second, 201, 201, 1},
		"takes over a rejection":    {time.Second, 402, 402, 1},
		"takes over a server error": {time.Second, 500, 200, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Wait = waitMax })
				srv.Clock.Run()
				srv.Unavailable(1000, warifutest.CallExtend)
				srv.Slow(1, 2*time.Second, warifutest.CallClaim) // an early retry is sent before the handler starts
				h := slowOnce(50*time.Second, c.first)
				var first sync.WaitGroup
				defer first.Wait()
				first.Go(func() { post(m.Wrap(h), "/", "") })
				time.Sleep(c.retryAt)
				wantStatus(t, post(m.Wrap(h), "/", ""), c.retry)
				first.Wait()
				wantReplay(t, post(m.Wrap(h), "/", ""), true)
				wantRuns(t, h, c.runs)
				if n := idemhttp.TrackedKeys(m); n != 0 {
					t.Errorf("%d keys are still tracked, want 0", n)
				}
			})
		})
	}
}

// The first run loses its lease and hangs. It blocks retries for overdueMax, counted from the first.
func TestHungHandlerBlocksRetriesForALimitedTime(t *testing.T) {
	t.Parallel()
	const overdueMax = 15 * time.Minute
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t)
		srv.Clock.Run()
		srv.Unavailable(1000, warifutest.CallExtend)
		h := slowOnce(overdueMax+2*time.Minute, http.StatusOK)
		v, err := idemhttp.NewReceiver(idemhttp.ReceiverConfig{
			Backend: srv.Client(), Consumer: consumer, ID: idemhttp.Header(headerKey),
			Sender: func(*http.Request, []byte) (string, error) { return "sender", nil },
			Handle: func(context.Context, idemhttp.Delivery) error { post(h, "/", ""); return nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { post(v, "/", "") })
		time.Sleep(time.Minute)
		wantStatus(t, post(v, "/", ""), http.StatusConflict)
		time.Sleep(overdueMax)
		wantStatus(t, post(v, "/", ""), http.StatusOK)
		wantRuns(t, h, 2)
	})
}

// A frozen server grants an abandoned claim when it resumes, which would supersede the first run.
func TestRetryOfARunningRequestSendsNoClaim(t *testing.T) {
	t.Parallel()
	for _, wait := range []time.Duration{0, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Wait = wait })
			h := slowOnce(20*time.Second, http.StatusCreated)
			var first sync.WaitGroup
			defer first.Wait()
			first.Go(func() { post(m.Wrap(h), "/", "") })
			time.Sleep(time.Second)
			start := time.Now()
			wantStatus(t, post(m.Wrap(h), "/", ""), http.StatusConflict)
			if n, took := srv.Requests(warifutest.CallClaim), time.Since(start); n != 1 || took != wait {
				t.Errorf("got %d claims and a wait of %s, want 1 and %s", n, took, wait)
			}
			wantStatus(t, post(m.Wrap(h), "/", "other content"), http.StatusUnprocessableEntity)
		})
	}
}
