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

const (
	callersShort, callersSoak = 1_000, 10_000
	// heapGrowthMax limits heap growth while all callers wait. It excludes their stacks.
	heapGrowthMax = 64 << 20
	// callsPerCallerMax limits how often a caller retries, on average.
	callsPerCallerMax = 40
	// requestsPerTenCallsMax requires some batching. The batch sizes depend on the scheduler.
	requestsPerTenCallsMax = 8
)

// The others get the stored result, with bounded memory and requests.
func TestOneOfThousandsOfConcurrentCallersRunsTheHandler(t *testing.T) {
	simulateSerially(t, 0, func(t simulation) {
		callerCount := shortOrSoak(callersShort, callersSoak)
		var before, during runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		c := t.srv.Client()
		var ran, applied, replayed, calls atomic.Int64
		var callers sync.WaitGroup
		for range callerCount {
			callers.Go(func() {
				for {
					calls.Add(1)
					r, err := c.Do(t.Context(), event("e"), func(context.Context, warifu.Grant) (warifu.Completion, error) {
						ran.Add(1)
						time.Sleep(10 * time.Second)
						runtime.GC()
						runtime.ReadMemStats(&during)
						return warifu.Completion{Body: []byte("once")}, nil
					})
					switch {
					case err == nil && string(r.Body) == "once" && r.Accepted:
						applied.Add(oneIf(r.Applied))
						replayed.Add(oneIf(r.Replayed))
						return
					case !errors.Is(err, warifu.ErrInProgress) && !errors.Is(err, warifu.ErrOverloaded):
						t.Errorf("result = %+v, %v, want the stored body, ErrInProgress or ErrOverloaded", r, err)
						return
					}
					e, _ := errors.AsType[*warifu.Error](err)
					time.Sleep(max(e.RetryAfter, time.Second))
				}
			})
		}
		callers.Wait()
		if ran.Load() != 1 || applied.Load() != 1 || int(replayed.Load()) != callerCount-1 {
			t.Errorf("ran %d times, %d applied, %d replayed; want 1 run, 1 applied and the rest replayed", ran.Load(), applied.Load(), replayed.Load())
		}
		if more := int64(during.HeapInuse) - int64(before.HeapInuse); more > heapGrowthMax {
			t.Errorf("the heap grew by %d MiB, want at most 64", more>>20)
		}
		requests := t.srv.Requests(warifutest.CallClaim)
		if int(calls.Load()) > callsPerCallerMax*callerCount || 10*requests > requestsPerTenCallsMax*int(calls.Load()) {
			t.Errorf("%d calls in %d requests, want at most 40 calls per caller and 8 requests per 10 calls", calls.Load(), requests)
		}
		t.Logf("%d calls in %d requests, heap growth %d KiB", calls.Load(), requests, (int64(during.HeapInuse)-int64(before.HeapInuse))>>10)
	})
}

func oneIf(b bool) int64 {
	if b {
		return 1
	}
	return 0
}
