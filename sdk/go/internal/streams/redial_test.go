package streams

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/sdk/go/shared/streamsocket"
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

// emptyCodec encodes every message as no bytes.
type emptyCodec struct{ connect.Codec }

func (emptyCodec) MarshalWrite(context.Context, io.Writer, any) error  { return nil }
func (emptyCodec) UnmarshalRead(context.Context, io.Reader, any) error { return nil }

// respondAfter accepts a stream, and sends an empty frame the given time after its first call. For
// the kind 0, it closes the stream instead.
func respondAfter(delay time.Duration, kind stream.Kind) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		socket, err := streamsocket.Accept(w, r)
		if err != nil {
			return // the dial fails
		}
		_, _ = socket.Write([]byte{byte(stream.Ping), 0, 0, 0, 0})
		_, _ = socket.Read(make([]byte, readBufferBytes))
		if kind != 0 {
			respond := time.AfterFunc(delay, func() { _, _ = socket.Write([]byte{byte(kind), 0, 0, 0, 0}) })
			_, _ = io.Copy(io.Discard, socket) // a pipe would block the client's Close otherwise
			respond.Stop()
		}
		_ = socket.Close()
	}
}

// The client stays busy, and starts a call each second, also while an earlier one is stalled.
func TestStreamsWhoseFirstCallFailsBackOff(t *testing.T) {
	stall := respondAfter(2900*time.Millisecond, stream.GoAway) // as if a proxy had dropped the call
	for name, tc := range map[string]struct {
		handlers    []http.HandlerFunc // the last one repeats
		seconds     int
		wantSeconds []int
		wantLogs    int
	}{
		"cut off":                   {[]http.HandlerFunc{respondAfter(0, 0)}, 200, []int{0, 30, 150}, 1},
		"timeout":                   {[]http.HandlerFunc{acceptAndSend(stream.Ping)}, 200, []int{0, 35, 160}, 1},
		"stall":                     {[]http.HandlerFunc{stall}, 4000, []int{0, 3603}, 1},
		"stall after a good stream": {[]http.HandlerFunc{respondAfter(0, stream.Message), stall}, 40, []int{0, 1, 34}, 1},
		"declined":                  {[]http.HandlerFunc{respondAfter(0, stream.GoAway)}, 12, []int{0, 5, 10}, 0},
		"error":                     {[]http.HandlerFunc{respondAfter(0, stream.Error)}, 12, []int{0, 5, 10}, 0},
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
				transport.cfg.Codec, transport.cfg.OnTimeout = emptyCodec{}, func() {}
				var calls sync.WaitGroup
				for range tc.seconds {
					for range busyCalls {
						transport.offered(0)
					}
					synctest.Wait()
					calls.Go(func() {
						ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
						defer cancel()
						_ = (&call{ctx: ctx, transport: transport, info: &connect.CallInfo{}}).onStream(nil)
					})
					time.Sleep(time.Second)
					synctest.Wait()
				}
				calls.Wait()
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
