package simulation

import (
	"context"
	"slices"
	"strconv"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
)

// This file is how the operator resolves an event with steps. It never completes one, which would skip steps.

// resolveSteps gives each open step the result of its effect, or lets it run again. Like resolve, it sometimes
// overlooks the effect. It writes through the store of a running server.
func (o *operator) resolveSteps(ctx context.Context, h *history, listed *warifuv1.ClaimRecord, races bool) {
	l, server := o.sim.ledger, pick(o.random, o.sim.servers...).current.Load()
	rec, now := o.read(ctx, server, h)
	if rec == nil || rec.Effective(now) != claim.InDoubt || int64(rec.Fence) != listed.GetFence() {
		return
	}
	open := rec.OpenSteps()
	if !l.resolvingSteps(h, doubt{at: l.now(), fence: listed.GetFence()}, len(open) > 0, races) {
		return
	}
	var reports []claim.StepReport
	for _, name := range open {
		report := claim.StepReport{Name: name, Status: claim.StepNoEffect}
		if value := l.effectOfGrant(h, name, listed.GetFence()); value != "" && !o.chance(0.1) {
			report.Status, report.Result = claim.StepFinished, []byte(strconv.Quote(value))
		}
		reports = append(reports, report)
	}
	if !slices.ContainsFunc(reports, func(r claim.StepReport) bool { return r.Status == claim.StepFinished }) && (len(open) == 0 || o.chance(0.5)) {
		_, _ = o.claims.ResolveClaim(ctx, retryRequest(listed))
		return
	}
	for i := 0; i < len(reports) && rec != nil; i++ {
		verb := claim.Verb{Kind: claim.ResolveRetry, Key: rec.Key, Fence: claim.Fence(listed.GetFence()), State: claim.InDoubt, Step: &reports[i], Reason: reason}
		if ruling, swap := verb.Rule(rec, now); ruling == claim.SwapAllowed {
			_, _ = tracedStore{server.store, server}.Replace(ctx, []claim.Swap{swap})
		}
		rec, now = o.read(ctx, server, h)
	}
}

// read returns nil if the server cannot read the event's record.
func (o *operator) read(ctx context.Context, server *process, h *history) (*claim.Record, claim.Time) {
	if !server.listening() || server.serving.Err() != nil || server.paused.active() || server.storeDown.active() {
		return nil, 0
	}
	var key claim.Key
	o.sim.ledger.locked(func() { key = h.recordKey })
	found, err := tracedStore{server.store, server}.Get(ctx, []claim.Key{key})
	if err != nil || found[0].Err != nil {
		return nil, 0
	}
	return &found[0].Record, found[0].Now
}

// withSteps returns nil unless the key is that of an event with steps.
func (l *ledger) withSteps(key recordKey) (found *history) {
	l.withKey(key, func(h *history) {
		if len(h.steps) > 0 {
			found = h
		}
	})
	return found
}

// resolvingSteps reports whether the operator acts. Unless it races, it leaves open steps to their
// lookups, which a restore mark can rule out.
func (l *ledger) resolvingSteps(h *history, d doubt, open, races bool) (acts bool) {
	l.locked(func() {
		d.age = l.trueTime().Sub(h.created)
		lookedUp := open && h.service.looksUpSteps && !l.predatesMark(h, d.at)
		_, n := l.explainDoubt(h, d)
		if acts = races || n != notYet && !lookedUp; !acts {
			return
		}
		if !lookedUp {
			h.doubts = append(h.doubts, d)
		}
		h.retryAsked = append(h.retryAsked, d.fence)
		l.addLine(line{event: h.event, text: "the operator resolves the steps of token " + strconv.FormatInt(d.fence, 10)})
	})
	return acts
}

// effectOfGrant returns the value of the step's effect under that grant, if it had one.
func (l *ledger) effectOfGrant(h *history, name string, fence int64) (value string) {
	l.locked(func() {
		for _, c := range h.calls {
			if c.name == name && c.effect && c.run.protected() && c.run.fence == fence {
				value = c.value
			}
		}
	})
	return value
}
