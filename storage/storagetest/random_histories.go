package storagetest

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A history is a random sequence of store operations. historyGrace is how long sweeps spare an
// expired record. It is short, so that records get deleted in the middle of a history.
const historyGrace = 20 * time.Second

// historyRounds multiplies the length of a history. The default of the rapid library's -rapid.steps
// flag is too small to reach most record states.
const historyRounds = 4

// Histories runs random sequences of claims, other writes, clock changes, sweeps, reads and
// restarts on every backend and on an in-memory reference model. All of them must return the same
// results, and CheckInvariants must pass. A failure prints a minimized sequence and its seed. Use
// -rapid.checks and -rapid.steps for longer runs.
func Histories(t *testing.T, backends map[string]Backend) {
	t.Helper()
	forwardOnly := false
	for _, b := range backends {
		forwardOnly = forwardOnly || b.ForwardOnly
	}
	rapid.Check(t, func(rt *rapid.T) {
		clock := NewClock(Start)
		h := &historyRun{T: rt, clock: clock}
		h.stores = newDifferentialStore(rapidT{T: rt, outer: t}, backends, clock, historyGrace)
		actions := h.actions()
		if forwardOnly {
			delete(actions, "clock goes back")
		}
		for range historyRounds {
			rt.Repeat(actions)
		}
		h.readAll()
		if err := CheckInvariants(h.history); err != nil {
			rt.Fatalf("%v", err)
		}
		h.purge(rt)
		for _, b := range h.stores.backends {
			if err := b.store.Close(); err != nil {
				rt.Fatalf("Close of %s: %v", b.name, err)
			}
		}
	})
}

func (h *historyRun) actions() map[string]func(*rapid.T) {
	return map[string]func(*rapid.T){
		"claim": h.claim, "claim again": h.claim, "transition": h.transition, "transition again": h.transition,
		"verb": h.operatorAction, "monitor": h.monitor, "swap": h.swap, "slide": h.slide, "retain": h.retain, "save": h.save,
		"step":    h.step,
		"advance": h.advance, "to a boundary": h.boundary, "to another boundary": h.boundary, "clock goes back": h.rewindClock,
		"sweep": h.sweep, "lapsed": h.lapsed, "read": h.read, "tally": h.tally, "reopen": h.reopen,
	}
}

// rapidT adds the enclosing test's TempDir to rapid.T.
type rapidT struct {
	*rapid.T
	outer T
}

func (t rapidT) TempDir() string { return t.outer.TempDir() }

// historyRun generates and records one history.
type historyRun struct {
	*rapid.T
	clock   *Clock
	stores  *differentialStore
	history []Event
}

func (h *historyRun) now() claim.Time {
	h.stores.mu.Lock()
	defer h.stores.mu.Unlock()
	return max(h.stores.mu.high, claim.FromTime(h.clock.Now()))
}

func (h *historyRun) claim(t *rapid.T) {
	var reqs []claim.Request
	for _, k := range drawKeys(t) {
		reqs = append(reqs, h.drawRequest(t, k))
	}
	before := h.stores.peek(keysOf(reqs)...)
	answers, err := Claim(t.Context(), h.stores, reqs)
	if err != nil {
		t.Fatalf("claim: %v", err)
	}
	after := h.stores.peek(keysOf(reqs)...)
	for i := range reqs {
		h.history = append(h.history, Event{
			Now: h.now(), Before: before[i], After: after[i], Request: &reqs[i], Answer: answers[i],
		})
		t.Logf("claim %q by %d: %s, fence %d", reqs[i].Key.EventID, reqs[i].Attempt[15], answers[i].Decision, answers[i].Fence)
	}
}

func keysOf(reqs []claim.Request) []claim.Key {
	keys := make([]claim.Key, len(reqs))
	for i := range reqs {
		keys[i] = reqs[i].Key
	}
	return keys
}

// transition completes, extends or releases grants, sometimes with the wrong attempt ID or fencing
// token.
func (h *historyRun) transition(t *rapid.T) {
	var ts []claim.Transition
	keys := []claim.Key{h.pick(t, func(rec *claim.Record) bool { return rec.State == claim.InProgress })}
	if rapid.IntRange(0, 3).Draw(t, "several") == 3 {
		keys = drawKeys(t)
	}
	before := h.stores.peek(keys...)
	for i, k := range keys {
		owner := before[i]
		owner.Key = k
		if owner.State == claim.Absent || rapid.IntRange(0, 9).Draw(t, "stranger") == 0 {
			owner.AttemptID = drawAttempt(t)
		}
		if rapid.IntRange(0, 9).Draw(t, "other fence") == 0 {
			owner.Fence += rapid.SampledFrom([]claim.Fence{-1, 1}).Draw(t, "fence")
		}
		ts = append(ts, drawTransition(t, owner))
	}
	replies, err := Move(t.Context(), h.stores, ts)
	if err != nil {
		t.Fatalf("transition: %v", err)
	}
	after := h.stores.peek(keys...)
	for i := range ts {
		h.history = append(h.history, Event{
			Now: h.now(), Before: before[i], After: after[i], Transition: &ts[i], Reply: replies[i],
		})
		t.Logf("transition %d of %q by %d: %s in %s", ts[i].Kind, ts[i].Key.EventID, ts[i].Attempt[15], replies[i].Status, replies[i].State)
	}
}

// operatorAction resolves or forgets a claim, sometimes based on a stale read.
func (h *historyRun) operatorAction(t *rapid.T) {
	state := rapid.SampledFrom([]claim.State{claim.InDoubt, claim.InDoubt, claim.InProgress, claim.Released}).Draw(t, "preferred state")
	k := h.pick(t, func(rec *claim.Record) bool { return rec.Effective(h.now()) == state })
	rec := h.stores.peek(k)[0]
	v := claim.Verb{
		Actor: "operator", Reason: "checked",
		Kind: rapid.SampledFrom([]claim.SwapKind{claim.ResolveComplete, claim.ResolveRetry, claim.Forget}).Draw(t, "kind"),
		Key:  k, Fence: rec.Fence, State: rec.Effective(h.now()), Result: drawResult(t),
	}
	if rapid.IntRange(0, 9).Draw(t, "saw another fence") == 0 {
		v.Fence--
	}
	if rapid.IntRange(0, 9).Draw(t, "saw another state") == 0 {
		v.State = claim.State(rapid.IntRange(0, 5).Draw(t, "state"))
	}
	ruling, s := v.Rule(&rec, h.now())
	t.Logf("verb %d on %q: ruling %d", v.Kind, k.EventID, ruling)
	if ruling == claim.SwapAllowed {
		h.replace(t, &s, true)
	}
}

// save reports a failure of a record's latest attempt.
func (h *historyRun) save(t *rapid.T) {
	k := h.pick(t, func(rec *claim.Record) bool { return rec.State == claim.InProgress })
	rec := h.stores.peek(k)[0]
	save := claim.Save{
		Key: k, Attempt: rec.AttemptID, Fence: rec.Fence,
		Delay:   rapid.SampledFrom([]time.Duration{0, time.Second, 20 * time.Second}).Draw(t, "delay"),
		GiveUp:  rapid.IntRange(0, 4).Draw(t, "gives up") == 4,
		Note:    rapid.SliceOfN(rapid.Byte(), 0, claim.NoteBytesMax).Draw(t, "note"),
		Release: rapid.Bool().Draw(t, "release"),
	}
	if _, s := save.Rule(&rec, h.now()); s.Kind != claim.NoSwap {
		h.replace(t, &s, true)
	}
}

// step reports a step of a record's latest attempt.
func (h *historyRun) step(t *rapid.T) {
	k := h.pick(t, func(rec *claim.Record) bool { return rec.State == claim.InProgress })
	before := h.stores.peek(k)[0]
	if before.State == claim.Absent {
		return
	}
	report := rapid.SampledFrom([]claim.StepReport{finishedStep, startedStep, chargedStep, declinedStep}).Draw(t, "report")
	ts := []claim.Transition{stepSaveOf(before, h.now(), report)}
	replies, err := Move(t.Context(), h.stores, ts)
	if err != nil {
		t.Fatalf("step: %v", err)
	}
	h.history = append(h.history, Event{Now: h.now(), Before: before, After: h.stores.peek(k)[0], Transition: &ts[0], Reply: replies[0]})
	t.Logf("step %s of %q to %d: %s", report.Name, k.EventID, report.Status, replies[0].Status)
}

// monitor tries to put a record in doubt, as the server does when it finds an expired lease.
func (h *historyRun) monitor(t *rapid.T) {
	k := h.pick(t, func(rec *claim.Record) bool { return rec.Lapsed(h.now()) && rec.EndsInDoubt() })
	s := swapOf(claim.PutInDoubt, h.stores.peek(k)[0], nil)
	s.Key = k
	h.replace(t, &s, true)
}

// swap sends a conditional update (a claim.Swap) that would grant an event, without first asking
// claim.Decide whether that is allowed. This tests the store's own check of the conditions. If the
// update applies, it is recorded as a granted claim, so that CheckInvariants knows the new grant.
func (h *historyRun) swap(t *rapid.T) {
	k := h.pick(t, func(rec *claim.Record) bool {
		return rec.State == claim.Released || rec.Lapsed(h.now()) || rec.Expired(h.now())
	})
	rec := h.stores.peek(k)[0]
	req := h.drawRequest(t, k)
	s := swapOf(rapid.SampledFrom([]claim.SwapKind{claim.BeginAnew, claim.TakeOver, claim.Renew}).Draw(t, "kind"), rec, &req)
	s.Key = k
	if rapid.IntRange(0, 3).Draw(t, "stale") == 0 {
		s.Version -= rapid.Int64Range(0, 1).Draw(t, "version behind")
		s.Fence -= claim.Fence(rapid.Int64Range(0, 1).Draw(t, "fence behind"))
	}
	req.Record = nil
	after := h.replace(t, &s, false)
	if after.Version == rec.Version {
		return
	}
	h.history = append(h.history, Event{
		Now: h.now(), Before: rec, After: after, Request: &req, Answer: claim.Answer{
			Decision: claim.Granted, Fence: after.Fence, Lease: after.LeaseUntil.Sub(h.now()),
			Takeover: after.Takeover, Attempt: after.Attempt, ExpiresAt: after.ExpiresAt,
		},
	})
}

// slide tries to extend a record's expiry, sometimes with a stale version.
func (h *historyRun) slide(t *rapid.T) {
	k := h.pick(t, func(rec *claim.Record) bool { return rec.State == claim.Completed })
	s := swapOf(claim.Slide, h.stores.peek(k)[0], nil)
	s.Key = k
	s.Version -= rapid.Int64Range(0, 1).Draw(t, "version behind")
	h.replace(t, &s, true)
}

// retain tries to apply another policy's window and retention to a record.
func (h *historyRun) retain(t *rapid.T) {
	k := h.pick(t, func(rec *claim.Record) bool { return !rec.Expired(h.now()) })
	p := rapid.SampledFrom(historyPolicies).Draw(t, "policy")
	s := claim.NewRetain(new(h.stores.peek(k)[0]), p.Window, p.Retention)
	s.Key = k
	s.Version -= rapid.Int64Range(0, 1).Draw(t, "version behind")
	h.replace(t, &s, true)
}

func (h *historyRun) replace(t *rapid.T, s *claim.Swap, record bool) claim.Record {
	before := h.stores.peek(s.Key)[0]
	found, err := h.stores.Replace(t.Context(), []claim.Swap{*s})
	if err != nil {
		t.Fatalf("replace: %v", err)
	}
	t.Logf("swap %d on %q: applied %t", s.Kind, s.Key.EventID, found[0].Applied)
	if record {
		h.history = append(h.history, Event{Now: h.now(), Before: before, After: found[0].Record, Swap: s})
	}
	return found[0].Record
}

func (h *historyRun) advance(t *rapid.T) {
	d := rapid.SampledFrom([]time.Duration{
		0, time.Microsecond, time.Millisecond, time.Second, 5 * time.Second, 30 * time.Second, 30 * time.Minute,
	}).Draw(t, "by")
	h.clock.Advance(d)
	t.Logf("advance by %v", d)
}

// boundary moves the clock to within one microsecond of one of a record's deadlines.
func (h *historyRun) boundary(t *rapid.T) {
	rec := h.stores.peek(h.pick(t, func(rec *claim.Record) bool { return rec.State == claim.InProgress }))[0]
	if rec.State == claim.Absent {
		return
	}
	at := rapid.SampledFrom([]claim.Time{
		rec.LeaseUntil, rec.HoldUntil, rec.ExpiresAt, rec.ExpiresAt.Add(historyGrace),
	}).Draw(t, "at")
	at += claim.Time(rapid.Int64Range(-1, 1).Draw(t, "beside"))
	if at < h.now() {
		return
	}
	h.clock.Set(at.Std())
	t.Logf("clock to %v", at.Std())
}

// rewindClock moves the clock back, after a read that makes all stores observe the current time.
func (h *historyRun) rewindClock(t *rapid.T) {
	if _, err := h.stores.Get(t.Context(), historyKeys()[:1]); err != nil {
		t.Fatalf("get: %v", err)
	}
	d := rapid.SampledFrom([]time.Duration{time.Microsecond, time.Second, time.Minute}).Draw(t, "by")
	h.clock.Advance(-d)
	t.Logf("clock back by %v", d)
}

func (h *historyRun) sweep(t *rapid.T) { t.Logf("swept %d", h.stores.sweepAll()) }

// lapsed checks that all stores report the same expired leases, and sometimes puts one of those
// events in doubt.
func (h *historyRun) lapsed(t *rapid.T) {
	step := storage.LapseStep{Limit: rapid.SampledFrom([]int{1, 2, 40}).Draw(t, "limit")}
	if rapid.IntRange(0, 3).Draw(t, "goes on") == 0 {
		step.After = h.now().Add(-rapid.SampledFrom([]time.Duration{0, time.Second, time.Minute}).Draw(t, "after"))
	}
	found := h.stores.lapsedAll(step)
	t.Logf("lapsed %+v: %d", step, len(found))
	if len(found) > 0 && rapid.Bool().Draw(t, "put in doubt") {
		s := swapOf(claim.PutInDoubt, found[0], nil)
		h.replace(t, &s, true)
	}
}

func (h *historyRun) read(t *rapid.T) {
	l := storage.List{
		Tenant:   rapid.SampledFrom(historyTenants).Draw(t, "tenant"),
		Consumer: rapid.SampledFrom(append([]string{""}, historyConsumers...)).Draw(t, "consumer"),
		Limit:    rapid.IntRange(1, 4).Draw(t, "limit"),
	}
	if l.Consumer != "" {
		l.Prefix = rapid.SampledFrom([]string{"", "e", "é"}).Draw(t, "prefix")
	}
	if rapid.Bool().Draw(t, "by state") {
		l.States = []claim.State{claim.State(rapid.IntRange(1, 5).Draw(t, "state"))}
	}
	t.Logf("list %+v", l)
	h.stores.listAll(l)
}

func (h *historyRun) tally(t *rapid.T) {
	step := drawTenantStep(t)
	t.Logf("tally %+v", step)
	h.stores.tallyAll(step)
}

// purge must be the last action, because a purged tenant's ID is never used again.
func (h *historyRun) purge(t *rapid.T) {
	step := drawTenantStep(t)
	t.Logf("purge %+v: %d records", step, h.stores.purgeAll(step))
	h.readAll()
	h.reopen(t)
}

// reopen restarts the stores. If the clock was rewound, it first moves it forward again. A store
// need not persist a time that it saw only during a read, so with the clock still behind, each
// store could resume from a different time.
func (h *historyRun) reopen(t *rapid.T) {
	h.clock.Set(h.now().Std())
	t.Logf("close and open again at %v", h.clock.Now())
	h.stores.reopen()
	h.readAll()
}

// readAll reads everything from all stores and checks that they agree.
func (h *historyRun) readAll() {
	if _, err := h.stores.Get(h.Context(), historyKeys()); err != nil {
		h.Fatalf("get: %v", err)
	}
	h.stores.scanAll()
	h.stores.lapsedAll(storage.LapseStep{Limit: storage.LapseLimitMax})
	for _, tenant := range historyTenants {
		h.stores.listAll(storage.List{Tenant: tenant, Limit: 3})
		h.stores.tallyAll(storage.TenantStep{Tenant: tenant, Limit: storage.TenantStepMax})
	}
}
