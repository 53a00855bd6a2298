package simulation

import (
	"context"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// Each case writes the history of one event of a batch worker, and names the only rule that it must violate.
func TestJudgeHoldsBatchWorkersToTheirPromises(t *testing.T) {
	const s, m = time.Second, time.Minute
	for name, c := range map[string]struct {
		want  rule // empty: allowed
		write func(*story)
	}{
		"no call after a split":          {sharedFate, func(y *story) { y.isSplit(0, context.Canceled).reports(0).succeeds() }},
		"a timeout after a split":        {"", func(y *story) { y.isSplit(0, consumer.ErrHandlerTimeout).reports(0).succeeds() }},
		"that timeout counts":            {sharedFate, func(y *story) { y.isSplit(0, consumer.ErrHandlerTimeout).reports(1).succeeds() }},
		"killed during the other half":   {"", func(y *story) { y.isSplit(m, context.Canceled).killedAfter(m).succeeds() }},
		"killed long after both halves":  {reported, func(y *story) { y.isSplit(s, consumer.ErrHandlerTimeout).killedAfter(m).succeeds() }},
		"alone after an unknown outcome": {"", func(y *story) { y.fails(1, m).shares().succeeds() }},
		"shared after an unknown one":    {sharedFate, func(y *story) { y.fails(1, m).succeeds().shares() }},
		"in doubt without a report":      {"", func(y *story) { y.inDoubtWithoutEffect(true) }},
		"in doubt after a known failure": {unattended, func(y *story) { y.inDoubtWithoutEffect(false) }},
	} {
		t.Run(name, func(t *testing.T) {
			y := newStory()
			y.h.service.batchSize = 2
			c.write(y)
			wantViolation(t, y.ledger, c.want)
		})
	}
}

// isSplit adds a run whose call fails without effect. The other half then takes d, and the run's context ends with cause.
func (y *story) isSplit(d time.Duration, cause error) *story {
	r := y.runs(split, false).latestRun()
	r.inBatch = inBatch{batch: &batch{span{r.from, r.to + d}, r.process}, calls: 1, shared: true, leaseErr: func() error { return cause }}
	return y
}

func (y *story) reports(failures int) *story {
	return y.changes(func(s *recordState) { s.reported, s.failures = true, failures })
}

func (y *story) killedAfter(d time.Duration) *story {
	y.exits[y.latestRun().process] = y.wait(d).clock
	return y.wait(time.Minute)
}

func (y *story) shares() *story {
	y.latestRun().shared = true
	return y
}

func (y *story) inDoubtWithoutEffect(undeclared bool) {
	y.runs(failed, false).latestRun().undeclared = undeclared
	y.h.doubts = []doubt{{at: y.wait(time.Minute).clock, fence: 1}}
	y.reports(1).succeeds()
}
