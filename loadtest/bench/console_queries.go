package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

const (
	callMillis = "call_ms"
	callGrowth = "call_large_over_small"
)

// consoleQueryScaling times the RPCs behind the console's event search and overview on two stores, one ten
// times as large as the other. It adds records to the stores.
func consoleQueryScaling(kind storeKind) builder {
	return func(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
		var readers []*consoleReader
		for _, records := range []int{f.opts.records / 10, f.opts.records} {
			r, err := f.startConsoleReader(ctx, kind, records)
			if err != nil {
				return nil, err
			}
			readers = append(readers, r)
		}
		e := &ratio.Experiment{Name: f.name}
		compare := func(rpc string, call func(*consoleReader, context.Context) error) {
			small, large := paired(readers[0].side(f, rpc, call), readers[1].side(f, rpc, call),
				func(a, b *measure.Sample) { b.Extra[callGrowth] = b.P50 / a.P50 })
			e.Sides = append(e.Sides, small, large)
			e.Floors = append(e.Floors,
				ratio.Floor{ID: f.name, What: small.Name + ": ms per call", Side: small.Name, Key: callMillis},
				ratio.Floor{ID: f.name, What: large.Name + ": ms per call", Side: large.Name, Key: callMillis},
				ratio.Floor{ID: f.name, What: rpc + ": time at 10× the records ÷ time at 1×", Side: large.Name, Key: callGrowth, Budget: 1.5, AtMost: true})
		}
		compare("ExplainEvent", (*consoleReader).explain)
		compare("GetTraffic", (*consoleReader).traffic)
		return e, nil
	}
}

// consoleReader queries a server on which events 0 to count-1 are completed.
type consoleReader struct {
	store  string
	server *target
	client *connect.Client
	events *eventGenerator
	count  int
}

// startConsoleReader starts a server on a preloaded store and completes 5% more events through it.
// The queries need these events, because preloaded records have unknown IDs and are missing from
// the traffic counts.
func (f *fixture) startConsoleReader(ctx context.Context, kind storeKind, records int) (*consoleReader, error) {
	store, err := f.preloads.get(ctx, kind, records)
	if err != nil {
		return nil, err
	}
	t, err := f.startOn(ctx, store)
	if err != nil {
		return nil, err
	}
	httpClient := &http.Client{Transport: &http.Transport{}}
	f.cleanups = append(f.cleanups, func() error { httpClient.CloseIdleConnections(); return nil })
	r := &consoleReader{
		store: store.name, server: t, events: newEventGenerator(), count: max(records/20, 1),
		client: connect.NewClient(connecthttp.NewTransport(httpClient, t.url), bearer(t.key)),
	}
	j := t.job("complete", callersSDK)
	j.Seed, j.Keys = r.events.seed, r.count
	if _, err := j.run(ctx); err != nil {
		return nil, err
	}
	if err := poll.Until(ctx, func() error { return r.traffic(ctx) }); err != nil {
		return nil, err
	}
	return r, errors.Join(t.awaitFilter(ctx), awaitIdle(ctx, t.cpu))
}

// completeEvents completes the first j.Keys events of j.Seed.
func completeEvents(ctx context.Context, j *job) (s measure.Sample, err error) {
	client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	gen, result := &eventGenerator{seed: j.Seed}, warifu.Completion{Body: make([]byte, 64), ContentType: "application/json"}
	return s, parallel(ctx, j.Callers, j.Keys, func(n int) error {
		_, err := client.Do(ctx, gen.event(uint64(n)), func(context.Context, warifu.Grant) (warifu.Completion, error) { return result, nil }) //nolint:gosec // n is not negative
		return err
	})
}

func (r *consoleReader) side(f *fixture, rpc string, call func(*consoleReader, context.Context) error) ratio.Side {
	j := r.server.job("", 1)
	j.Seconds = f.opts.seconds / 3
	return ratio.Side{Name: rpc + ", " + r.store, Measure: func(ctx context.Context, _ int) (measure.Sample, error) {
		s, err := j.loop(ctx, func(ctx context.Context, _ int) (int, error) { return 1, call(r, ctx) })
		s.Extra = map[string]float64{callMillis: s.P50 / 1000}
		return s, err
	}}
}

// explain searches all consumers for a random event.
func (r *consoleReader) explain(ctx context.Context) error {
	id := r.events.id(rand.Uint64N(uint64(r.count))) //nolint:gosec // the count is positive
	res, err := warifuv1connect.NewHistoryServiceClient(r.client).ExplainEvent(ctx, &warifuv1.ExplainEventRequest{EventId: id})
	if found := res.GetHistories(); err == nil && (len(found) != 1 || found[0].GetRecord().GetState() != warifuv1.State_STATE_COMPLETED) {
		return fmt.Errorf("ExplainEvent: want one completed record for %s, got %v", id, found)
	}
	return err
}

// traffic fetches the last hour's traffic counts, and fails unless they include the reader's
// events.
func (r *consoleReader) traffic(ctx context.Context) error {
	res, err := warifuv1connect.NewActivityServiceClient(r.client).GetTraffic(ctx, &warifuv1.GetTrafficRequest{})
	if err != nil {
		return err
	}
	for _, total := range res.GetTotals() {
		if total.GetDecision() == "granted" && total.GetCount() >= int64(r.count) {
			return nil
		}
	}
	return fmt.Errorf("GetTraffic: want at least %d grants, got %v", r.count, res.GetTotals())
}
