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

func TestHealthFailsOnlyIfHungCodeStopsTheWorker(t *testing.T) {
	const limit = 2 * time.Minute
	many := numbered("e", 200)
	for name, c := range map[string]struct {
		stalled bool
		setUp   func(*rig)
	}{
		"sixteen hung handlers": {true, func(r *rig) { r.hanging(false); r.send(numbered("hung", 16)...) }},
		"hung ID function": {true, func(r *rig) {
			r.cfg.ID = func(*consumer.Message) (string, error) { <-r.Context().Done(); return "a", nil }
			r.send(many...)
		}},
		"hung OrderKey function": {true, func(r *rig) {
			r.cfg.OrderKey = func(*consumer.Message) string { <-r.Context().Done(); return "" }
			r.send("a")
		}},
		"fifteen hung handlers": {false, func(r *rig) { r.hanging(false); r.send(numbered("hung", 15)...) }},
		"idle":                  {false, func(*rig) {}},
		"slow handlers": {false, func(r *rig) {
			r.before = func(context.Context, *consumer.Message) error { time.Sleep(limit - 5*time.Second); return nil }
			r.send(many...)
		}},
		"handler's database down": {false, func(r *rig) { r.failing("", forever, warifu.Retryable(errHandler)); r.send(many...) }},
		"ID function unavailable": {false, func(r *rig) { configuredFunctions["ID"](&r.cfg, downFor(forever)); r.send(many...) }},
		"Warifu down, and one hung handler": {false, func(r *rig) {
			r.hanging(false)
			r.send("hung")
			time.AfterFunc(time.Second, func() { r.server.StoreOutage(); r.send(many...) })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.StallTimeout = limit
				c.setUp(r)
				r.start()
				for elapsed := 10 * time.Second; elapsed < 2*limit; elapsed += 20 * time.Second {
					elapse(min(elapsed, 20*time.Second))
					response, want := httptest.NewRecorder(), c.stalled && elapsed > limit
					r.consumer.HealthHandler().ServeHTTP(response, httptest.NewRequestWithContext(r.Context(), http.MethodGet, "/", http.NoBody))
					if err := r.consumer.Health(); errors.Is(err, consumer.ErrStalled) != want || (response.Code != http.StatusOK) != want {
						r.Fatalf("after %s: %v, status %d", elapsed, err, response.Code)
					}
				}
			})
		})
	}
}

func TestHealthRecoversWhenAHandlerReturns(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.Concurrency = 1
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(6 * time.Minute); return nil }
		r.send("a", "b")
		r.start()
		for _, want := range []error{nil, consumer.ErrStalled, nil} {
			if elapse(170 * time.Second); !errors.Is(r.consumer.Health(), want) {
				r.Fatalf("Health = %v, want %v", r.consumer.Health(), want)
			}
		}
	})
}
