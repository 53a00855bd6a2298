package proxy

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/warifutest"
)

const exportBytes = 2 << 20

// largeExport sends a response that is too large to buffer, and works for pause before its end.
func largeExport(pause time.Duration) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(exportBytes))
		w.WriteHeader(http.StatusCreated)
		_, _ = w.Write(make([]byte, exportBytes-1))
		time.Sleep(pause)
		_, _ = w.Write([]byte{0})
	}
}

// download reads 64 KiB per interval, and reports whether it got the whole response.
func (r *virtualFixture) download(interval time.Duration) bool {
	_, reader := r.startRequest("POST /pay", "", keyHeader, asAlice)
	response, err := http.ReadResponse(reader, nil)
	if err != nil {
		return false
	}
	defer func() { _ = response.Body.Close() }()
	for range exportBytes >> 16 {
		time.Sleep(interval)
		if _, err := io.CopyN(io.Discard, response.Body, 1<<16); err != nil {
			return false
		}
	}
	return true
}

// The proxy waits for a client for 150 s in total, half of its upstream timeout. A download has 32
// intervals, so it takes 448 s at 14 s each and 96 s at 3 s each. In every case the service runs once.
func TestSlowClientCannotPreventTheCompletion(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		interval, pause time.Duration
		whole           bool
	}{
		"stops reading":             {interval: 6 * time.Minute},
		"trickles":                  {interval: 14 * time.Second},
		"is slow":                   {interval: 3 * time.Second, whole: true},
		"is slow, like the service": {interval: 3 * time.Second, pause: 280 * time.Second, whole: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runOnVirtualTime(t, warifutest.Policy{}, nil, largeExport(c.pause), func(r *virtualFixture) {
				if whole := r.download(c.interval); whole != c.whole {
					r.t.Errorf("got the whole response = %t, want %t", whole, c.whole)
				}
				// The completion was stored without the large body, so a retry replays only the status.
				r.wantResponseAndRuns(r.pay(), "201 ", 1)
			})
		})
	}
}

func TestSlowClientCannotPreventTheCompletionAtShutdown(t *testing.T) {
	t.Parallel()
	runOnVirtualTime(t, warifutest.Policy{}, nil, largeExport(0), func(r *virtualFixture) {
		r.startRequest("POST /pay", "", keyHeader, asAlice)
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		defer cancel()
		must(r.t, r.handler.Shutdown(ctx, r.server))
		if n := r.warifu.Requests(warifutest.CallComplete); n != 1 {
			r.t.Errorf("%d Complete calls, want 1", n)
		}
	})
}

func TestStalledClientFreesItsSlot(t *testing.T) {
	t.Parallel()
	app := func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100000")
		_, _ = w.Write(make([]byte, 100000))
	}
	runOnVirtualTime(t, warifutest.Policy{}, nil, app, func(r *virtualFixture) {
		r.startRequest("POST /pay", "", keyHeader, asAlice)
		time.Sleep(defaultUpstreamTimeout + time.Second)
		if len(r.handler.slots) != 0 {
			r.t.Error("the in-flight slot is still taken after the upstream timeout")
		}
	})
}
