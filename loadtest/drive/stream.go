package drive

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/loadtest/arrival"
	"github.com/warifu/warifu/loadtest/oracle"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Stream generates one of a scenario's streams of claims, and checks the responses. It lasts for
// all stages of a load test. An arrival is one claim that is scheduled for a certain time.
type Stream struct {
	scenario.Stream
	complete bool

	target *Target
	events *arrival.Events
	draw   *arrival.Draw
	oracle *oracle.Oracle
	record recorder
	seed   uint64
	// clock returns the time since the load test began.
	clock       func() time.Duration
	onViolation func(report.Violation)

	stages    uint64
	lastPrune time.Duration
	queue     atomic.Pointer[dispatcher]
}

// StreamConfig configures a Stream. All fields are required.
type StreamConfig struct {
	Stream scenario.Stream
	Target *Target
	// Prefix starts every event ID. It must be unique across processes, streams and runs.
	Prefix string
	Seed   uint64
	Clock  func() time.Duration
	// Found is called for each guarantee violation, possibly concurrently.
	Found func(report.Violation)
}

// NewStream returns a stream. It sends nothing until Run is called.
func NewStream(c *StreamConfig) *Stream {
	s := &Stream{
		Stream: c.Stream, complete: c.Stream.Work == scenario.WorkComplete, target: c.Target, seed: c.Seed,
		clock: c.Clock, onViolation: c.Found, draw: arrival.NewDraw(&c.Stream, c.Seed),
		events: arrival.NewEvents(c.Prefix, c.Seed, c.Stream.EventIDBytes, *c.Stream.DigestBytes, *c.Stream.ResultBytes),
	}
	s.oracle = oracle.New(s.events.Result)
	s.record.stage.Tally, s.record.interval.Tally = NewTally(), NewTally()
	return s
}

// tick is the scheduling resolution. Arrivals that are due within a tick are dispatched together,
// because a timer per arrival would cost more than the claim.
const tick = time.Millisecond

// Run runs one stage: it sends arrivals at the given rate per second for the given duration, waits
// for the calls in flight and returns the results. Canceling ctx stops new arrivals. Canceling the
// drain context aborts the calls in flight.
func (s *Stream) Run(ctx, drain context.Context, rate float64, duration time.Duration) report.Stream {
	from := s.clock()
	s.record.begin(s.Name, rate, from+duration)
	queue := s.dispatcher(drain)
	s.queue.Store(queue)
	s.stages++
	schedule := arrival.NewSchedule(rate, s.Arrivals, s.seed+s.stages)
	var due []Arrival
	for s.awaitArrival(ctx, from, duration, schedule) {
		now := s.clock()
		due = due[:0]
		for ; from+schedule.Peek() <= now && schedule.Peek() < duration; schedule.Take() {
			at := from + schedule.Peek()
			due = append(due, Arrival{N: s.draw.Next(at), Due: at})
		}
		s.record.arrived(due, now)
		if dropped := queue.push(due); len(dropped) > 0 {
			s.record.unstarted(dropped, now)
		}
		s.prune(queue, now)
	}
	s.record.unstarted(queue.dropBacklog(), s.clock())
	queue.done.Wait()
	s.record.inFlight(int64(queue.takePeak()))
	return s.record.take()
}

const pruneInterval = time.Second

// prune drops the state of events that will not be claimed again, so that a run of several days
// uses bounded memory. It keeps the events of queued arrivals.
func (s *Stream) prune(queue *dispatcher, now time.Duration) {
	if now-s.lastPrune < pruneInterval {
		return
	}
	s.lastPrune = now
	s.oracle.Settle(s.draw.Settled(queue.oldest(now)), s.reportNoWinner)
}

// awaitArrival sleeps until an arrival is due, and returns false when the stage is over. After the last
// arrival it waits out the stage, so that queued arrivals can still be sent.
func (s *Stream) awaitArrival(ctx context.Context, from, duration time.Duration, schedule *arrival.Schedule) bool {
	next, now := schedule.Peek(), s.clock()-from
	if next >= duration && now >= duration || ctx.Err() != nil {
		return false
	}
	if next <= now {
		return true
	}
	pause := max(next-now, tick, s.Linger)
	if next >= duration {
		pause = duration - now
	}
	return backoff.Sleep(ctx, pause) == nil
}

func (s *Stream) dispatcher(ctx context.Context) *dispatcher {
	d := &dispatcher{workersMax: s.InFlightMax, batchMax: 1, backlogMax: s.BacklogMax}
	switch s.Call {
	case scenario.CallSDK:
		d.send = func(batch []Arrival) { s.callSDK(ctx, batch) }
	case scenario.CallDo:
		d.send = func(batch []Arrival) { s.callDo(ctx, batch) }
	case scenario.CallUnary:
		d.send = func(batch []Arrival) { s.callUnary(ctx, batch) }
	case scenario.CallBatch:
		d.workersMax, d.batchMax = s.Senders, s.BatchMax
		d.send = func(batch []Arrival) { s.callBatch(ctx, batch) }
	}
	return d
}

// AddInterval adds the results since the previous call to its argument, and returns the number of
// queued arrivals.
func (s *Stream) AddInterval(to *Second) (waiting int) {
	s.record.addInterval(to)
	if queue := s.queue.Load(); queue != nil {
		return queue.length()
	}
	return 0
}

// Known returns the approximate number of events that the stream tracks.
func (s *Stream) Known() int { return s.oracle.Known() }

// Finish checks that every claimed event was granted to some attempt. Call it after the last stage.
func (s *Stream) Finish() { s.oracle.Settle(oracle.All, s.reportNoWinner) }

func (s *Stream) reportNoWinner(n uint64) {
	s.onViolation(report.Violation{
		At: s.clock(), Stream: s.Name, EventID: s.events.ID(n), Rule: oracle.RuleOneWinner,
		What: "every claim got IN_PROGRESS, but no attempt was granted",
	})
}

// check checks a response for guarantee violations and records it.
func (s *Stream) check(result *claimResult) {
	one := [1]claimResult{*result}
	s.checkAll(one[:])
}

func (s *Stream) checkAll(all []claimResult) {
	for i := range all {
		result := &all[i]
		s.reportViolation(s.oracle.Claimed(result.N, &result.claim), result.claim.Sent, result.claim.Answered)
		if result.code == codeWrongEvent {
			s.reportViolation(&oracle.Violation{Event: result.N, Rule: oracle.RuleAnswer, What: "the response names a different event or attempt"}, result.claim.Sent, result.claim.Answered)
		}
	}
	s.record.answered(all)
}

func (s *Stream) reportViolation(v *oracle.Violation, sent, answered time.Duration) {
	if v == nil {
		return
	}
	s.onViolation(report.Violation{
		At: answered, Stream: s.Name, EventID: s.events.ID(v.Event), Rule: v.Rule,
		What: fmt.Sprintf("%s (sent %v, answered %v)", v.What, sent, answered),
	})
}

func (s *Stream) recordCompletion(n uint64, c *oracle.Completion, code string) {
	s.reportViolation(s.oracle.Completed(n, c), c.Sent, c.Answered)
	s.record.completed(c.Answered-c.Sent, code)
}
