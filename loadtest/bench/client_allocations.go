package main

import (
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	roleClientClaim    = "client-claim"
	roleClientComplete = "client-life"
	roleClientDo       = "client-do"
)

const resultLen = 64

var smallResult = warifu.Completion{Body: make([]byte, resultLen), ContentType: "application/json"}

func emptyHandler(context.Context, warifu.Grant) (warifu.Completion, error) { return smallResult, nil }

func doEvent(ctx context.Context, client *warifu.Client, e warifu.Event) error {
	result, err := client.Do(ctx, e, emptyHandler)
	if err == nil && !result.Applied {
		err = errors.New("a new event was reported as a duplicate")
	}
	return err
}

func claimEvent(ctx context.Context, client *warifu.Client, e warifu.Event) error {
	_, err := claimNew(ctx, client, e)
	return err
}

func claimAndCompleteEvent(ctx context.Context, client *warifu.Client, e warifu.Event) error {
	grant, err := claimNew(ctx, client, e)
	if err != nil {
		return err
	}
	return client.Complete(ctx, grant, smallResult)
}

// clientEvents is the number of events per measurement.
const clientEvents = 40_000

// Keys of Sample.Extra.
const (
	clientAllocs = "client_allocs_per_event"
	clientBytes  = "client_alloc_bytes_per_event"
)

// clientAllocationsExperiment reports the Go SDK's allocations per event, without a pass or fail
// threshold. The figures depend on the number of callers, because concurrent calls share requests.
func clientAllocationsExperiment(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	e := &ratio.Experiment{Name: f.name}
	for _, s := range []struct{ name, role string }{
		{"Claim", roleClientClaim}, {"Claim + Complete", roleClientComplete}, {"Do", roleClientDo},
	} {
		j := ours.job(s.role, callersSDK)
		j.Keys = clientEvents
		side := f.side(s.name+", client over HTTP, 256 callers", j)
		e.Sides = append(e.Sides, side)
		e.Floors = append(e.Floors,
			ratio.Floor{ID: f.name, What: "allocations per " + s.name + " in the client", Side: side.Name, Key: clientAllocs},
			ratio.Floor{ID: f.name, What: "bytes allocated per " + s.name + " in the client", Side: side.Name, Key: clientBytes})
	}
	return e, nil
}

// clientAllocations returns a job function that counts the allocations per call of op, including
// the HTTP transport. The server runs in another process and the events are generated in advance,
// so neither is counted.
func clientAllocations(op func(context.Context, *warifu.Client, warifu.Event) error) func(context.Context, *job) (measure.Sample, error) {
	return func(ctx context.Context, j *job) (s measure.Sample, err error) {
		client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
		if err != nil {
			return s, err
		}
		defer func() { err = errors.Join(err, client.Close()) }()
		warm, counted := eventsFor(j.Keys/10+1), eventsFor(j.Keys)
		each := func(events []warifu.Event) error {
			return parallel(ctx, j.Callers, len(events), func(i int) error { return op(ctx, client, events[i]) })
		}
		if err := each(warm); err != nil { // opens connections, fills pools
			return s, err
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		began := time.Now()
		err = each(counted)
		took := time.Since(began)
		runtime.ReadMemStats(&after)
		n := float64(len(counted))
		return measure.Sample{Ops: int64(len(counted)), Seconds: took.Seconds(), Extra: map[string]float64{
			clientAllocs: float64(after.Mallocs-before.Mallocs) / n, clientBytes: float64(after.TotalAlloc-before.TotalAlloc) / n,
		}}, err
	}
}

func eventsFor(n int) []warifu.Event {
	gen := newEventGenerator()
	events := make([]warifu.Event, n)
	for i := range events {
		events[i] = gen.event(gen.take(1))
	}
	return events
}
