package warifu

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// ObserveStats counts what an observing client has seen. The handler ran in every case.
type ObserveStats struct {
	// Recorded counts new events, whose completions are stored.
	Recorded uint64
	// These count the runs that the decision of the same name would have prevented.
	Duplicates, Mismatches, TooOld, InDoubt uint64
	// Unusable counts runs with a missing or invalid event ID, digest, time or result.
	Unusable uint64
	// Dropped counts reports that the client gave up. Their events can run again after the switch.
	Dropped uint64
	// Waiting is the number of reports that the server has not accepted yet.
	Waiting int
}

type observeProblem uint8

const (
	problemDuplicate observeProblem = iota
	problemMismatch
	problemTooOld
	problemInDoubt
	problemUnusable
	problemUnsent
	problemUnjournaled
	problemDropped
	observeProblems
)

var observeMessages = [observeProblems]string{
	problemDuplicate:   "an event would have been a DUPLICATE; its handler ran",
	problemMismatch:    "an event would have been a MISMATCH; its handler ran",
	problemTooOld:      "an event would have been TOO_OLD; its handler ran",
	problemInDoubt:     "an event would have been IN_DOUBT; its handler ran",
	problemUnusable:    "an event has an unusable ID, digest, time or result; its handler ran",
	problemUnsent:      "a report failed and will be resent",
	problemUnjournaled: "a report could not be journaled",
	problemDropped:     "a report was dropped, so its event is not recorded",
}

const observeLogInterval = time.Minute

// tally counts the results of observe mode, and logs each kind of problem at a bounded rate.
type tally struct {
	log      *slog.Logger
	recorded atomic.Uint64
	waiting  atomic.Int64
	counts   [observeProblems]atomic.Uint64
	mu       struct {
		sync.Mutex
		loggedAt [observeProblems]time.Time
	}
}

var decisionProblems = map[Decision]observeProblem{
	Duplicate: problemDuplicate, Mismatch: problemMismatch, TooOld: problemTooOld, InDoubt: problemInDoubt,
}

func (t *tally) decided(d Decision, consumer string) {
	if p, ok := decisionProblems[d]; ok {
		t.note(p, consumer, nil)
	} else {
		t.recorded.Add(1)
	}
}

func (t *tally) note(p observeProblem, consumer string, cause error) {
	args := []any{"consumer", consumer, "total", t.counts[p].Add(1)}
	t.mu.Lock()
	due := time.Since(t.mu.loggedAt[p]) >= observeLogInterval
	if due {
		t.mu.loggedAt[p] = time.Now()
	}
	t.mu.Unlock()
	if !due {
		return
	}
	if cause != nil {
		args = append(args, "error", cause)
	}
	t.log.Warn("warifu: observe mode: "+observeMessages[p], args...) //nolint:sloglint // one of a few constants
}

func (t *tally) closed(dropped int) {
	t.waiting.Store(0)
	if dropped > 0 {
		t.counts[problemDropped].Add(uint64(dropped))
		t.log.Warn("warifu: observe mode: reports were dropped at close, so their events are not recorded", "count", dropped)
	}
}

func (t *tally) stats() ObserveStats {
	count := func(p observeProblem) uint64 { return t.counts[p].Load() }
	return ObserveStats{
		Recorded: t.recorded.Load(), Duplicates: count(problemDuplicate), Mismatches: count(problemMismatch), TooOld: count(problemTooOld),
		InDoubt: count(problemInDoubt), Unusable: count(problemUnusable), Dropped: count(problemDropped), Waiting: int(t.waiting.Load()),
	}
}
