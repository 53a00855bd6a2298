//go:build !race

package claim

import (
	"bytes"
	"reflect"
	"slices"
	"time"
)

// The model checker's steps and invariants for gates and saves. The checker keeps its own account of
// the crashes and the schedule, and never reads them from the record.

// shortDelay outlasts a lease, so that a schedule also holds back the takeover of an expired lease.
const shortDelay = 14 * tick

// progressActions occur only in scenarios that set gated.
var progressActions = []action{claimsGated, claimsRestart, fails, failsAndReleases, givesUp, givesUpLate, saveCommits}

// progressScenarios returns two searches for each policy: a short one with most actions, and a longer
// one in which every claim has a gate.
func progressScenarios(regrant, held, capped Policy, depth int) (all []scenario) {
	never := []action{retainReads, retainCommits, completesLate, extendsLate, releasesLate, adminResolvesComplete}
	notInLoop := []action{claims, claimsWithOutcome, completes, extends, releases, givesUpLate, crashes, adminForgets, timeAlmostPasses}
	for name, policy := range map[string]Policy{"Regrant": regrant, "Hold": held, "CapOfTwo": capped} {
		everything := scenario{name: "Gate" + name + "/Everything", policy: policy, gated: true, rules: realRules(), depth: depth - 1, without: never}
		loop := everything
		loop.name, loop.depth, loop.without = "Loop"+name+"/Everything", depth+2, slices.Concat(never, notInLoop)
		all = append(all, everything, loop)
	}
	return all
}

// progressLedger is what the gated claims, the saves and the operator have established.
type progressLedger struct {
	crashes  uint32 // the expired, unreported grants that gated claims took over since the last report
	due      Time   // 0: no schedule; Never: given up
	note     byte
	reported bool // a save or an operator's retry has ended the last grant
	touched  bool // the record may have progress
}

// crashesSeen includes the last grant, if it has expired unreported. An abandoned or released one is finished.
func (p *ledger) crashesSeen(now Time) uint32 {
	if !p.finished && !p.progress.reported && now >= p.leaseUntil {
		return p.progress.crashes + 1
	}
	return p.progress.crashes
}

// blocks reports whether the request's gate must defer a takeover.
func (p *ledger) blocks(r *Request, now Time) bool {
	return r.Gate != nil && !r.Gate.Restart && (now < p.progress.due || p.crashesSeen(now) > r.Gate.CrashesMax)
}

// pendingSave is a save between its two store calls.
type pendingSave struct {
	save Save
	swap Swap
	due  Time
}

// withGate returns the client's claim with a gate. A accepts no crash, and B accepts one.
func (x *explorer) withGate(e event, attempt AttemptID) *Request {
	r := *x.requests[attempt]
	r.Gate = &Gate{CrashesMax: uint32(e.client), Restart: e.act == claimsRestart}
	return &r
}

// sendSave reads the record and rules on a save. A client may send any number of saves, also different ones.
func (x *explorer) sendSave(w *modelState, a action, o grantOwner) bool {
	if o.fence == 0 || w.save != nil {
		return false
	}
	s := Save{Key: key, Attempt: o.attempt, Fence: o.fence, Delay: shortDelay, Note: o.attempt[15:], Release: a != fails}
	s.GiveUp = a == givesUp || a == givesUpLate
	x.ruleOnSave(w, &s)
	return true
}

func (x *explorer) ruleOnSave(w *modelState, s *Save) {
	p := &w.ledger
	reply, swap := x.rules.save(s, w.rec, w.now)
	owns := p.last == grantOwner{s.Attempt, s.Fence} && !slices.Contains([]State{Absent, Completed, Forgotten}, w.rec.State)
	switch {
	case swap.Kind != NoSwap && s.GiveUp:
		w.save = &pendingSave{*s, swap, Never}
	case swap.Kind != NoSwap:
		w.save = &pendingSave{*s, swap, w.now.Add(s.Delay)}
	case owns != (reply.Status == OK):
		x.violate("save: %v, and the caller holds the unfinished event: %t", reply.Status, owns)
	case owns && !p.progress.reported:
		x.violate("save: acknowledged, but not stored")
	}
}

// commitSave writes the pending save, and rules again on what the store returns.
func (x *explorer) commitSave(w *modelState) bool {
	todo := w.save
	if todo == nil {
		return false
	}
	w.save = nil
	if after, applied := x.rules.swap(&todo.swap, w.rec, w.now, 0); applied {
		x.write(w, after, writeCause{by: todo.save.Attempt, kind: SaveProgress, save: todo})
	}
	x.ruleOnSave(w, &todo.save)
	return true
}

// trackProgress checks a write before it is stored, and adds it to the ledger.
func (x *explorer) trackProgress(w *modelState, next *Record, granted bool, by writeCause) {
	p := &w.ledger.progress
	switch {
	case by.save != nil:
		x.checkSave(w, next, &by.save.save)
		*p = progressLedger{due: by.save.due, note: by.save.save.Note[0], reported: true, touched: true}
	case by.kind == ResolveRetry:
		*p = progressLedger{reported: true, touched: true}
	case next.State == Completed, next.State == Forgotten, granted && next.Attempt == 1:
		*p = progressLedger{}
	case !granted:
	case by.req.Gate == nil:
		p.reported = false
	case by.req.Gate.Restart:
		*p = progressLedger{}
	case w.ledger.blocks(by.req, w.now):
		x.violate("gate: granted before its due time, or with more crashes than it accepts")
	default:
		p.crashes, p.due, p.reported = w.ledger.crashesSeen(w.now), 0, false
		p.touched = p.crashes > 0 || p.note != 0
	}
	if !p.touched && next.Progress != nil {
		x.violate("progress: stored for an event that is finished, or has no failure and no crash")
	}
}

func (x *explorer) checkSave(w *modelState, next *Record, s *Save) {
	cur, same := w.rec, *next
	same.Version, same.ExpiresAt, same.Progress = cur.Version, cur.ExpiresAt, cur.Progress
	if s.Release {
		same.State, same.EndedAt = cur.State, cur.EndedAt
	}
	switch {
	case w.ledger.last != grantOwner{s.Attempt, s.Fence}:
		x.violate("I4: a save by a caller that is not the owner")
	case w.ledger.progress.reported:
		x.violate("save: it undoes an earlier save or an operator's retry")
	case !reflect.DeepEqual(*cur, same):
		x.violate("save: it changed more than the progress, the expiry and what it released")
	case s.Release && next.State != Released:
		x.violate("save: it did not release the grant")
	}
}

// checkStanding compares the progress that a claim is shown with the ledger.
func (x *explorer) checkStanding(w *modelState, got *Standing) {
	p := &w.ledger.progress
	var dueIn time.Duration
	if p.due != Never && p.due > w.now {
		dueIn = p.due.Sub(w.now)
	}
	if got == nil {
		got = &Standing{}
	}
	switch crashes := w.ledger.crashesSeen(w.now); {
	case got.Crashes != crashes:
		x.violate("crashes: %d are reported, and %d were seen", got.Crashes, crashes)
	case got.DueIn != dueIn || got.GivenUp != (p.due == Never) || !bytes.Equal(got.Note, bytes.TrimLeft([]byte{p.note}, "\x00")):
		x.violate("schedule: %+v is reported, and the ledger has %+v", *got, *p)
	}
}

// checkGateStep checks what a claim's step says about progress.
func (x *explorer) checkGateStep(w *modelState, r *Request, step *Step) {
	p, a := &w.ledger, &step.Answer
	switch {
	case a.Decision == Granted && !a.Recorded && p.progress.reported:
		x.violate("gate: an attempt that has failed is granted again")
	case a.Decision == Granted && !a.Recorded:
		x.checkStanding(w, a.Standing)
	case a.Decision != Deferred:
	case step.Insert || step.Swap.Kind != NoSwap:
		x.violate("DEFERRED: it writes")
	case !x.mayTakeOver(w, r):
		x.violate("DEFERRED: a claim without a gate would not take the event over")
	default:
		x.checkStanding(w, a.Standing)
		if !p.blocks(r, w.now) {
			x.violate("DEFERRED: the gate accepts the event's progress")
		}
	}
}

func (x *explorer) mayTakeOver(w *modelState, r *Request) bool {
	p := &w.ledger
	if !w.hasActiveRecord() || w.rec.State == Completed || p.last.attempt == r.Attempt {
		return false
	}
	atCap := x.policy.AttemptsMax > 0 && p.counted >= x.policy.AttemptsMax
	return p.finished || !p.live(w.now) && !x.policy.Hold && !atCap
}

// noteRetryDone checks a retry that is acknowledged without a write. If the operator has seen the event
// released, the retry must also prevail over a save that is still in flight.
func (x *explorer) noteRetryDone(w *modelState, v *Verb) {
	p := &w.ledger.progress
	if p.crashes > 0 || p.due != 0 || p.note != 0 {
		x.violate("retry: acknowledged, but the crashes or the schedule remain")
	}
	p.reported = p.reported || v.State == Released
}

func (f *fingerprinter) progress(stored []byte, attempt uint32) {
	if len(stored) == 0 {
		f.add(0)
		return
	}
	p := DecodeProgress(stored)
	f.add(1|boolByte(p.Reported == attempt)<<1|byte(p.Crashes)<<2, f.due(p.NotBefore), byte(len(p.Note)))
}

// due tells a schedule that has come due from none, because an operator's retry does.
func (f *fingerprinter) due(at Time) byte {
	if at == 0 {
		return 255
	}
	return f.since(at, 0)
}

func (f *fingerprinter) progressLedger(p *progressLedger) {
	f.add(boolByte(p.reported)|boolByte(p.touched)<<1|byte(p.crashes)<<2, f.due(p.due), p.note)
}

func (f *fingerprinter) pendingSave(s *pendingSave, rec *Record) {
	if s != nil {
		f.add('s', s.save.Attempt[15], boolByte(s.save.Release), f.due(s.due))
		f.swap(&s.swap, rec)
	}
}

func gateByte(g *Gate) byte {
	if g == nil {
		return 0
	}
	return 1 + boolByte(g.Restart)
}
