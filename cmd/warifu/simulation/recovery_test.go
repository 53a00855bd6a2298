package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// An event is in doubt if its lease expired under HOLD, the policy that forbids takeovers. With recovery, a
// worker resolves it by looking up whether its effect happened. This file simulates those lookups, and
// decides when they excuse a repeated effect.

const (
	// lookupLag is how long an effect stays invisible, like a charge in flight. It exceeds the usual
	// lease, so only recoveryDelay prevents a repeat.
	lookupLag     = 40 * time.Second
	recoveryDelay = 45 * time.Second
)

var errLookup = errors.New("the lookup failed")

// lookup is one search for an event's effect.
type lookup struct {
	at     time.Duration
	result lookupResult
}

type lookupResult string

const (
	effectFound   lookupResult = "finds the effect"
	effectMissing lookupResult = "finds nothing"
	lookupFailed  lookupResult = "fails"
)

func (p *plan) addRecovery() {
	for _, s := range p.services {
		if s.entry == viaQueue {
			s.recovers, s.openAtStart, s.policy.hold, s.policy.failOpen = true, false, true, false
		}
	}
}

// hasLookup is false for a third worker, which stands for an SDK without recovery.
func (p *process) hasLookup() bool {
	return p.service.recovers && slices.Index(p.sim.workersOf(p.service), p.host) < 2
}

// recoverable reports whether the event's message gets to a worker with a lookup. The broker can keep a
// key with the one that has none.
func (h *history) recoverable() bool { return h.service.recovers && h.parksWithoutLookup < 10 }

func (p *process) claimOptions() []warifu.ClaimOption {
	opts := append(p.stepLookups(), warifu.WithWait(p.service.wait))
	if p.hasLookup() {
		opts = append(opts, consumer.WithRecovery(recoveryDelay, p.lookUp))
	}
	return opts
}

// lookUp sometimes fails, and is sometimes so slow that other attempts start and end meanwhile.
func (p *process) lookUp(ctx context.Context, m *consumer.Message, _ warifu.Doubt) (warifu.Completion, bool, error) {
	l := p.sim.ledger
	e, result := l.event(strings.TrimSpace(string(m.Body))), effectMissing
	var took time.Duration
	l.locked(func() {
		h := l.byName[e.name]
		if took = pick(e.random, time.Millisecond, time.Second, 100*time.Second); e.chance(0.25) {
			result = lookupFailed
		} else if h.count(func(r *run) bool { return r.effect && !l.trueTime().Before(r.visible) }) > 0 {
			result = effectFound
		}
		h.lookups = append(h.lookups, lookup{l.now(), result})
		l.addLine(line{event: e, text: fmt.Sprintf("a lookup on %s %s", p.id, result)})
	})
	if !sleep(ctx, took) || !p.awake() || result == lookupFailed {
		return warifu.Completion{}, false, warifu.Retryable(errLookup)
	}
	return warifu.Completion{Body: []byte(e.name)}, result == effectFound, nil
}

// explainRecovery allows a repeat only if a condition of the guarantee did not hold.
func (l *ledger) explainRecovery(first *run, takeover time.Duration) (cause string, allowed bool) {
	h, since := first.history, span{first.granted(), takeover}
	switch {
	case !slices.ContainsFunc(h.lookups, func(k lookup) bool { return k.result == effectMissing && since.overlaps(span{k.at, k.at}) }):
		return "no lookup cleared the first run", false
	case first.visible.After(h.leaseEnds[first.fence].Add(recoveryDelay)):
		return "the effect appeared after the recovery delay", true
	case slices.ContainsFunc(l.wrongClocks, since.overlaps):
		return "a clock step shortened the recovery delay", true
	}
	return "the lookup did not wait for the recovery delay", false
}
