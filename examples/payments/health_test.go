package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// The watchdog cancels a handler's context after handlerTimeout. If the handler still has not returned
// stallTimeout later, the health endpoint fails until it does.
func TestHungHandlerIsCanceledAndThenFailsTheHealthCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var w watchdog
		expect := func(want int) {
			t.Helper()
			synctest.Wait()
			res := httptest.NewRecorder()
			if w.ServeHTTP(res, nil); res.Code != want {
				t.Errorf("status %d, want %d", res.Code, want)
			}
		}
		ctx, done := w.watch(t.Context())
		time.Sleep(handlerTimeout)
		expect(http.StatusOK)
		if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			t.Errorf("the handler's context has error %v, want DeadlineExceeded", ctx.Err())
		}
		time.Sleep(stallTimeout)
		expect(http.StatusServiceUnavailable)
		done()
		expect(http.StatusOK)
	})
}
