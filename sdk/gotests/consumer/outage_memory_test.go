package consumer_test

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Reports the live heap after an outage, divided by that after its first tenth.
// A consumer loop and 16 direct callers share a client whose claims are applied, but get no response.
func BenchmarkOutageMemory(b *testing.B) {
	const tenth = 15 * time.Second
	for b.Loop() {
		server := warifutest.NewServer(b)
		server.Clock.Run()
		client := server.Client()
		succeed := func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, nil }
		broker := &fakeBroker{source: make(chan consumer.Message, 5000)}
		for _, id := range numberedIDs("queued", cap(broker.source)) {
			broker.source <- consumer.Message{ID: id}
		}
		outage := server.LoseReplies(math.MaxInt, warifutest.CallClaim, warifutest.CallReconcile)
		ctx, stop := context.WithCancel(b.Context())
		var running sync.WaitGroup
		running.Go(func() {
			_ = consumer.Run(ctx, consumer.Config{
				Name: "orders", Broker: broker, ID: consumer.MessageID(), Logger: slog.New(slog.DiscardHandler),
				Handler: consumer.Service(client, func(ctx context.Context, _ *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
					return succeed(ctx, g)
				}),
			})
		})
		for caller := range 16 {
			running.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					_, _ = client.Do(ctx, warifu.Event{Consumer: "api", ID: fmt.Sprint(caller, "-", n)}, succeed)
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
		early, late := liveHeapAfter(tenth), liveHeapAfter(9*tenth)
		b.ReportMetric(early/1e6, "early-MB")
		b.ReportMetric(late/early, "late/early")
		outage.End()
		stop()
		running.Wait()
	}
}

func liveHeapAfter(d time.Duration) float64 {
	time.Sleep(d)
	runtime.GC()
	runtime.GC() // the first one only retires the contents of pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}
