package resilience_test

import (
	"context"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestMain(m *testing.M) {
	if os.Getenv(workerURL) != "" {
		os.Exit(work())
	}
	goleak.VerifyTestMain(m)
}

func soak() bool { return os.Getenv("WARIFU_SOAK") != "" }

// longer is short, or long when there is time.
func longer(short, long int) int {
	if soak() {
		return long
	}
	return short
}

// stage is a test with a server, where the client's time is simulated and the
// server's goes along with it.
type stage struct {
	*testing.T

	srv *warifutest.Server
}

// bubble plays where the server's clock says what the client's says.
func bubble(t *testing.T, play func(t stage)) {
	t.Helper()
	bubbleAt(t, 0, play)
}

// bubbleAt plays where the server's clock is ahead of the client's.
func bubbleAt(t *testing.T, ahead time.Duration, play func(t stage)) {
	t.Helper()
	t.Parallel()
	serialBubble(t, ahead, play)
}

// serialBubble is for tests that measure the whole process, to which parallel tests would add.
func serialBubble(t *testing.T, ahead time.Duration, play func(t stage)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t, warifutest.WithStart(time.Now().Add(ahead)))
		srv.Clock.Run()
		play(stage{t, srv})
	})
}

const consumer = "stock"

func event(id string) warifu.Event { return warifu.Event{Consumer: consumer, ID: id} }

// ledger counts what happened to events, and refuses fences as a resource should.
type ledger struct {
	mu     sync.Mutex
	runs   map[string]int
	fences map[string]int64
}

func newLedger() *ledger { return &ledger{runs: map[string]int{}, fences: map[string]int64{}} }

// handler notes a run of g's event that takes d.
func (l *ledger) handler(d time.Duration) warifu.Handler {
	return func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		select {
		case <-time.After(d):
		case <-ctx.Done():
			return warifu.Completion{}, context.Cause(ctx)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.runs[g.EventID]++
		l.fences[g.EventID] = max(l.fences[g.EventID], g.Fence)
		return warifu.Completion{Body: []byte("of " + g.EventID)}, nil
	}
}

// ran is how often an event's handler came to its end.
func (l *ledger) ran(id string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.runs[id]
}

// deliveriesMax bounds how often one message is delivered again.
const deliveriesMax = 1000

// deliver does what a broker does: it delivers until the event is accepted.
func deliver(t *testing.T, c *warifu.Client, e warifu.Event, h warifu.Handler, opts ...warifu.ClaimOption) warifu.Result {
	t.Helper()
	for range deliveriesMax {
		r, err := c.Do(t.Context(), e, h, opts...)
		if r.Accepted {
			return r
		}
		if err == nil {
			t.Fatalf("%s: neither accepted nor refused: %+v", e.ID, r)
		}
		time.Sleep(time.Second) // of a bubble's time
	}
	t.Fatalf("%s: delivered %d times", e.ID, deliveriesMax)
	return warifu.Result{}
}
