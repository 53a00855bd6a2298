package consumer_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// A worker is stalled once hung code has blocked all its work for StallTimeout. It runs 16 handlers.
func TestHealthFailsOnlyIfHungCodeStopsTheWorker(t *testing.T) {
	const limit = 2 * time.Minute
	many := numberedIDs("e", 200)
	for name, c := range map[string]struct {
		stalled bool
		setUp   func(*loopTest)
	}{
		"sixteen hung handlers": {true, func(r *loopTest) { r.makeHandlerHang(false); r.send(numberedIDs("hung", 16)...) }},
		"hung ID function": {true, func(r *loopTest) {
			r.cfg.ID = func(*consumer.Message) (string, error) { <-r.Context().Done(); return "a", nil }
			r.send(many...)
		}},
		"hung OrderKey function": {true, func(r *loopTest) {
			r.cfg.OrderKey = func(*consumer.Message) string { <-r.Context().Done(); return "" }
			r.send("a")
		}},
		"fifteen hung handlers": {false, func(r *loopTest) { r.makeHandlerHang(false); r.send(numberedIDs("hung", 15)...) }},
		"idle":                  {false, func(*loopTest) {}},
		"slow handlers": {false, func(r *loopTest) {
			r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(limit - 5*time.Second); return nil }
			r.send(many...)
		}},
		"handler's database down": {false, func(r *loopTest) { r.failHandlerFor("", forever, warifu.Retryable(errHandler)); r.send(many...) }},
		"ID function unavailable": {false, func(r *loopTest) { configuredFunctions["ID"](&r.cfg, downFor(forever)); r.send(many...) }},
		"Warifu down, and one hung handler": {false, func(r *loopTest) {
			r.makeHandlerHang(false)
			r.send("hung")
			time.AfterFunc(time.Second, func() { r.server.StoreOutage(); r.send(many...) })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.StallTimeout = limit
				c.setUp(r)
				r.start()
				for elapsed := 10 * time.Second; elapsed < 2*limit; elapsed += 20 * time.Second {
					elapse(min(elapsed, 20*time.Second))
					response, want := httptest.NewRecorder(), c.stalled && elapsed > limit
					r.consumer.HealthHandler().ServeHTTP(response, httptest.NewRequestWithContext(r.Context(), http.MethodGet, "/", http.NoBody))
					if err := r.consumer.Health(); errors.Is(err, consumer.ErrStalled) != want || (response.Code != http.StatusOK) != want {
						r.Fatalf("after %s: Health = %v, status %d; want stalled = %t", elapsed, err, response.Code, want)
					}
				}
			})
		})
	}
}

func TestHealthRecoversWhenAHandlerReturns(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Concurrency = 1
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(6 * time.Minute); return nil }
		r.send("a", "b")
		r.start()
		// The default StallTimeout of 5 minutes has passed at 340s. The first handler returns at 360s.
		for _, want := range []error{nil, consumer.ErrStalled, nil} {
			if elapse(170 * time.Second); !errors.Is(r.consumer.Health(), want) {
				r.Fatalf("Health = %v, want %v", r.consumer.Health(), want)
			}
		}
	})
}
