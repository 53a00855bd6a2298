package resilience_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Bounds of a crowd.
const (
	crowdShort, crowdLong = 1_000, 10_000
	// crowdBytesMax is how much more of the heap may be in use while all of them
	// wait than before: their stacks are apart.
	crowdBytesMax = 64 << 20
	// crowdRoundsMax bounds the requests by how often each caller has to ask.
	crowdRoundsMax = 40
	// crowdTenthsMax bounds the requests by how often all of them ask. How many travel
	// together is the scheduler's to say; that many do is not.
	crowdTenthsMax = 8
)

// Ten thousand callers of one event, or some: one runs it, all others get what it
// left.
func TestCrowd(t *testing.T) {
	serialBubble(t, 0, func(t stage) {
		crowd := longer(crowdShort, crowdLong)
		var before, during runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		c := t.srv.Client()
		var ran, applied, replayed, asked atomic.Int64
		var callers sync.WaitGroup
		for range crowd {
			callers.Go(func() {
				for {
					asked.Add(1)
					r, err := c.Do(t.Context(), event("e"), func(context.Context, warifu.Grant) (warifu.Completion, error) {
						ran.Add(1)
						time.Sleep(10 * time.Second)
						runtime.GC()
						runtime.ReadMemStats(&during)
						return warifu.Completion{Body: []byte("once")}, nil
					})
					switch {
					case err == nil && string(r.Body) == "once" && r.Accepted:
						applied.Add(count(r.Applied))
						replayed.Add(count(r.Replayed))
						return
					case !errors.Is(err, warifu.ErrInProgress) && !errors.Is(err, warifu.ErrOverloaded):
						t.Errorf("%+v, %v", r, err)
						return
					}
					e, _ := errors.AsType[*warifu.Error](err)
					time.Sleep(max(e.RetryAfter, time.Second))
				}
			})
		}
		callers.Wait()
		if ran.Load() != 1 || applied.Load() != 1 || int(replayed.Load()) != crowd-1 {
			t.Errorf("ran %d times; %d applied, %d replayed", ran.Load(), applied.Load(), replayed.Load())
		}
		if more := int64(during.HeapInuse) - int64(before.HeapInuse); more > crowdBytesMax {
			t.Errorf("%d MiB more of the heap in use", more>>20)
		}
		requests := t.srv.Requests(warifutest.CallClaim)
		if int(asked.Load()) > crowdRoundsMax*crowd || 10*requests > crowdTenthsMax*int(asked.Load()) {
			t.Errorf("asked %d times in %d requests", asked.Load(), requests)
		}
		t.Logf("asked %d times in %d requests, %d KiB more of the heap in use", asked.Load(), requests, (int64(during.HeapInuse)-int64(before.HeapInuse))>>10)
	})
}

func count(b bool) int64 {
	if b {
		return 1
	}
	return 0
}
