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
		os.Exit(workerMain())
	}
	goleak.VerifyTestMain(m)
}

func soak() bool { return os.Getenv("WARIFU_SOAK") != "" }

// shortOrSoak returns long in a soak run, and short otherwise.
func shortOrSoak(short, long int) int {
	if soak() {
		return long
	}
	return short
}

// simulation is a test with a server. Client and server share simulated time.
type simulation struct {
	*testing.T

	srv *warifutest.Server
}

// simulate runs a parallel test in a synctest bubble, with a server.
func simulate(t *testing.T, test func(t simulation)) {
	t.Helper()
	simulateWithSkew(t, 0, test)
}

// simulateWithSkew is simulate with the server's clock ahead of the client's.
func simulateWithSkew(t *testing.T, ahead time.Duration, test func(t simulation)) {
	t.Helper()
	t.Parallel()
	simulateSerially(t, ahead, test)
}

// simulateSerially is for tests that measure the whole process, to which parallel tests would add.
func simulateSerially(t *testing.T, ahead time.Duration, test func(t simulation)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t, warifutest.WithStart(time.Now().Add(ahead)))
		srv.Clock.Run()
		test(simulation{t, srv})
	})
}

const consumer = "stock"

func event(id string) warifu.Event { return warifu.Event{Consumer: consumer, ID: id} }

// runLog counts each event's finished handler runs, and keeps its highest fencing token.
type runLog struct {
	mu     sync.Mutex
	runs   map[string]int
	fences map[string]int64
}

func newRunLog() *runLog { return &runLog{runs: map[string]int{}, fences: map[string]int64{}} }

// handler returns a handler that takes d and records its run.
func (l *runLog) handler(d time.Duration) warifu.Handler {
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

// runCount returns how often an event's handler finished.
func (l *runLog) runCount(id string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.runs[id]
}

// deliveriesMax limits the deliveries of one message.
const deliveriesMax = 1000

// deliverUntilAccepted redelivers every second, as a broker does.
func deliverUntilAccepted(t *testing.T, c *warifu.Client, e warifu.Event, h warifu.Handler, opts ...warifu.ClaimOption) warifu.Result {
	t.Helper()
	for range deliveriesMax {
		r, err := c.Do(t.Context(), e, h, opts...)
		if r.Accepted {
			return r
		}
		if err == nil {
			t.Fatalf("%s: result = %+v, want it accepted or an error", e.ID, r)
		}
		time.Sleep(time.Second) // simulated time
	}
	t.Fatalf("%s: not accepted after %d deliveries", e.ID, deliveriesMax)
	return warifu.Result{}
}
