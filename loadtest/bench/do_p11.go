package main

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
)

// Roles of children beside those of job.go.
const (
	roleDo          = "sdk-do"
	roleClientClaim = "client-claim"
	roleClientLife  = "client-life"
	roleClientDo    = "client-do"
)

func init() {
	roles[roleDo] = sdkDo
	roles[roleClientClaim] = clientAllocations(claimEvent)
	roles[roleClientLife] = clientAllocations(lifeOfEvent)
	roles[roleClientDo] = clientAllocations(doEvent)
	all = append(all, experiment{"P11", p11}, experiment{"client", countClientAllocations})
}

// doShare is the budget of P11: what Do does beside its claim and its completion
// costs at most three tenths of these.
const doShare = 1 / 1.3

// cpuShare is the CPU time of the other side's events over that of ours, client
// and server together.
const cpuShare = "cpu_of_life_over_cpu_of_do"

// p11: a Do whose handler does nothing, against the two calls that it is made of.
// The CPU has a budget beside the rate: where the disk is what is waited for, a
// rate does not show what the client does meanwhile.
func p11(ctx context.Context, f *folder) (*ratio.Experiment, error) {
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	do := f.side("Do, empty handler, 256 callers", ours.job(roleDo, callersSDK))
	life := f.side("claim, then complete, 256 callers", ours.job("sdk-life", callersSDK))
	spent, measureLife, measureDo := 0.0, life.Measure, do.Measure
	life.Measure = func(ctx context.Context, round int) (measure.Sample, error) {
		s, err := measureLife(ctx, round)
		spent = s.CPUPerOp()
		return s, err
	}
	do.Measure = func(ctx context.Context, round int) (measure.Sample, error) {
		s, err := measureDo(ctx, round)
		if err == nil {
			s.Extra[cpuShare] = spent / s.CPUPerOp()
		}
		return s, err
	}
	return &ratio.Experiment{
		Name: f.name, Sides: []ratio.Side{life, do},
		Comparisons: []ratio.Comparison{{ID: f.name, Unit: "events", Ours: do.Name, Against: life.Name, Budget: doShare}},
		Floors:      []ratio.Floor{{ID: f.name, What: "CPU of claim + complete ÷ CPU of Do", Side: do.Name, Key: cpuShare, Budget: doShare}},
	}, nil
}

// sdkDo has fresh events handled by a handler that does nothing.
func sdkDo(ctx context.Context, j *job) (measure.Sample, error) {
	ev := newEvents()
	s, err := withSDK(ctx, j, func(client *warifu.Client) measure.Op {
		return func(ctx context.Context, _ int) (int, error) {
			return 1, doEvent(ctx, client, ev.event(ev.take(1)))
		}
	})
	s.Extra = ev.made(madeClaims, madeCompletions)
	return s, err
}

// small is what every event comes to.
var small = smallResult()

func emptyHandler(context.Context, warifu.Grant) (warifu.Completion, error) { return small, nil }

func doEvent(ctx context.Context, client *warifu.Client, e warifu.Event) error {
	result, err := client.Do(ctx, e, emptyHandler)
	if err == nil && !result.Applied {
		err = errors.New("a new event was reported as a duplicate")
	}
	return err
}

func claimEvent(ctx context.Context, client *warifu.Client, e warifu.Event) error {
	_, err := claimed(ctx, client, e)
	return err
}

func lifeOfEvent(ctx context.Context, client *warifu.Client, e warifu.Event) error {
	grant, err := claimed(ctx, client, e)
	if err != nil {
		return err
	}
	return client.Complete(ctx, grant, small)
}

// clientEvents is how many events are counted.
const clientEvents = 40_000

// Numbers that the client's sides report.
const (
	clientAllocs = "client_allocs_per_event"
	clientBytes  = "client_alloc_bytes_per_event"
)

// countClientAllocations has no budget: it is written down, so that it is seen to
// change. Requests are shared, so the numbers are of 256 callers at once.
func countClientAllocations(ctx context.Context, f *folder) (*ratio.Experiment, error) {
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	e := &ratio.Experiment{Name: f.name}
	for _, s := range []struct{ name, role string }{
		{"Claim", roleClientClaim}, {"Claim + Complete", roleClientLife}, {"Do", roleClientDo},
	} {
		j := ours.job(s.role, callersSDK)
		j.Keys = clientEvents
		side := f.side(s.name+", client over HTTP, 256 callers", j)
		e.Sides = append(e.Sides, side)
		e.Floors = append(e.Floors,
			ratio.Floor{ID: "–", What: "allocations per " + s.name + " in the client", Side: side.Name, Key: clientAllocs},
			ratio.Floor{ID: "–", What: "bytes allocated per " + s.name + " in the client", Side: side.Name, Key: clientBytes})
	}
	return e, nil
}

// clientAllocations counts what the client allocates for each of the job's events,
// its HTTP transport included. The server is another process, and events are made
// beforehand: nothing else counts.
func clientAllocations(op func(context.Context, *warifu.Client, warifu.Event) error) func(context.Context, *job) (measure.Sample, error) {
	return func(ctx context.Context, j *job) (s measure.Sample, err error) {
		client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
		if err != nil {
			return s, err
		}
		defer func() { err = errors.Join(err, client.Close()) }()
		warm, counted := eventsFor(j.Keys/10+1), eventsFor(j.Keys)
		each := func(e warifu.Event) error { return op(ctx, client, e) }
		if err := shared(j.Callers, warm, each); err != nil { // opens connections, fills pools
			return s, err
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		began := time.Now()
		err = shared(j.Callers, counted, each)
		took := time.Since(began)
		runtime.ReadMemStats(&after)
		n := float64(len(counted))
		return measure.Sample{Ops: int64(len(counted)), Seconds: took.Seconds(), Extra: map[string]float64{
			clientAllocs: float64(after.Mallocs-before.Mallocs) / n, clientBytes: float64(after.TotalAlloc-before.TotalAlloc) / n,
		}}, err
	}
}

func eventsFor(n int) []warifu.Event {
	ev := newEvents()
	made := make([]warifu.Event, n)
	for i := range made {
		made[i] = ev.event(ev.take(1))
	}
	return made
}

// shared has callers do each of the events once. It returns the first error of each
// caller, who then leaves.
func shared(callers int, events []warifu.Event, do func(warifu.Event) error) error {
	errs := make([]error, callers)
	var (
		wg   sync.WaitGroup
		next atomic.Int64
	)
	for i := range errs {
		wg.Go(func() {
			for n := next.Add(1); n <= int64(len(events)) && errs[i] == nil; n = next.Add(1) {
				errs[i] = do(events[n-1])
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
