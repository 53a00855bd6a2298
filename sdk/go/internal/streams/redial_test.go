package streams

import (
	"bytes"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/api/stream"
)

func respondWithStatus(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(code)
	}
}

// The client stays busy, so it keeps trying to upgrade to a WebSocket stream. wantSeconds are the
// times of its upgrade requests.
func TestFailedUpgradesBackOffAndAreLoggedOnce(t *testing.T) {
	// The pause after a refusal starts at 30s and grows fourfold, up to an hour.
	refused := []int{0, 30, 150, 630, 2550, 6150}
	for name, tc := range map[string]struct {
		handlers    []http.HandlerFunc // the last one repeats
		seconds     int                // the length of the test
		wantSeconds []int
		wantLogs    int
	}{
		"bad gateway":         {[]http.HandlerFunc{respondWithStatus(http.StatusBadGateway)}, 7000, refused, 1},
		"bad request":         {[]http.HandlerFunc{respondWithStatus(http.StatusBadRequest)}, 7000, refused, 1},
		"redirect":            {[]http.HandlerFunc{respondWithStatus(http.StatusFound)}, 100, refused[:2], 1},
		"frames do not pass":  {[]http.HandlerFunc{acceptAndSend()}, 100, []int{0, 35}, 1},                // a dial timeout of 5s, and then 30s
		"the server declines": {[]http.HandlerFunc{acceptAndSend(stream.GoAway)}, 12, []int{0, 5, 10}, 0}, // a decline pauses for 5s, and resets the backoff
		"a server is reached in between": {
			[]http.HandlerFunc{respondWithStatus(http.StatusBadGateway), acceptAndSend(stream.GoAway), respondWithStatus(http.StatusBadGateway)}, 100, []int{0, 30, 35, 65}, 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				var seconds []int
				start := time.Now()
				transport := newTransportServedBy(t, &log, func(w http.ResponseWriter, r *http.Request) {
					seconds = append(seconds, int(time.Since(start).Seconds()))
					tc.handlers[min(len(seconds), len(tc.handlers))-1](w, r)
				})
				for range tc.seconds {
					for range busyCalls {
						transport.offered(0) // an HTTP response has offered a stream
					}
					time.Sleep(time.Second)
					synctest.Wait()
				}
				if logs := strings.Count(log.String(), "\n"); !slices.Equal(seconds, tc.wantSeconds) || logs != tc.wantLogs {
					t.Errorf("upgrades at seconds %v with %d log lines, want %v and %d", seconds, logs, tc.wantSeconds, tc.wantLogs)
				}
			})
		})
	}
}

// A server that restarts closes its streams and cannot accept the replacement. That must not
// start the long backoff that follows a proxy's refusal.
func TestFailedReplacementIsNotARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		transport := newTransportServedBy(t, &log, respondWithStatus(http.StatusBadGateway))
		transport.replace()
		synctest.Wait()
		if pause := time.Until(transport.mu.redialAt); pause != redialAfterDecline || log.Len() > 0 {
			t.Errorf("paused for %v and logged %q, want %v and nothing", pause, &log, redialAfterDecline)
		}
	})
}
