//go:build !race

package claim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// This model checker tries every history of an event with one step, and checks I13. Its workers act as the SDKs do,
// except that they may release at any time. A save stays in the network for ever, so it can be lost, late or repeated.

const (
	stepName = "charge"
	// stepWorkers is the number of attempts. Each claims once, and may stop for good at any point, like a crash.
	stepWorkers = 3
)

type stepPhase uint8

const (
	unclaimed stepPhase = iota
	granted
	starting // it has sent the start of a held step
	mayRun
	ended // it has run the step, replayed it, or given it up
)

type stepWorker struct {
	phase  stepPhase
	fence  Fence
	number uint32
	sent   [StepNoEffect + 1]bool
	// barred means that a result was acknowledged before its grant.
	barred bool
}

// stepWorld is comparable, because its records are interned.
type stepWorld struct {
	now         Time
	rec, backup *Record
	restored    Time
	workers     [stepWorkers]stepWorker
	verb        stepVerb

	effects      uint8
	acknowledged string // the result
	// excused means that the event was forgotten, has expired after its completion, or was retried after a restore.
	excused bool
}

// stepVerb is an operator's decision, which may be sent at any later time.
type stepVerb struct {
	status StepStatus
	fence  Fence
	state  State
}

type stepScenario struct {
	name           string
	policy         Policy
	held, restores bool
	depth          int
	rules          rules
}

type stepExplorer struct {
	*stepScenario
	records map[string]*Record
	broken  string
}

type stepAction struct {
	name string
	do   func(*stepWorld) bool // false if it cannot happen
}

func (x *stepExplorer) actions() []stepAction {
	all := []stepAction{
		{"the lease expires", func(w *stepWorld) bool { return w.goTo(w.rec.LeaseUntil) }},
		{"the record's expiry passes", func(w *stepWorld) bool { return w.now < start.Add(shortRetention) && w.goTo(w.rec.ExpiresAt) }},
		{"the lease monitor marks", x.mark},
		{"the operator decides", x.decideVerb},
		{"the operator's decision arrives", x.sendVerb},
	}
	if x.restores {
		all = append(all, stepAction{"a backup is taken", func(w *stepWorld) bool { w.backup = w.rec; return w.restored == 0 }}, stepAction{"it is restored", x.restore})
	}
	for i := range stepWorkers {
		add := func(name string, do func(*stepWorld, int) bool) {
			all = append(all, stepAction{fmt.Sprintf("%c %s", 'A'+i, name), func(w *stepWorld) bool { return do(w, i) }})
		}
		add("claims", func(w *stepWorld, i int) bool { return x.claim(w, i, false) })
		add("claims with a lookup", func(w *stepWorld, i int) bool { return x.claim(w, i, true) })
		add("goes on", x.advance)
		add("finds that its start had no effect", x.withdraw)
		for _, kind := range []TransitionKind{Complete, Release, Abandon} {
			add(map[TransitionKind]string{Complete: "completes", Release: "releases", Abandon: "abandons"}[kind], func(w *stepWorld, i int) bool { return x.finish(w, i, kind) })
		}
		for status, name := range map[StepStatus]string{StepStarted: "start", StepFinished: "result", StepNoEffect: "report of no effect"} {
			add("has its "+name+" arrive", func(w *stepWorld, i int) bool { return x.deliver(w, i, status) })
		}
	}
	return all
}

func (w *stepWorld) goTo(t Time) bool {
	later := t > w.now
	w.now = t
	return later
}

// quiet reports whether no attempt can still have the effect, which is the condition of a lookup's delay.
func (w *stepWorld) quiet() bool {
	return !slices.ContainsFunc(w.workers[:], func(c stepWorker) bool { return c.phase == mayRun })
}

// truth is what a lookup or an operator finds.
func (w *stepWorld) truth() StepReport {
	if w.effects > 0 {
		return StepReport{Name: stepName, Status: StepFinished, Result: []byte("found")}
	}
	return StepReport{Name: stepName, Status: StepNoEffect}
}

func (x *stepExplorer) store(w *stepWorld, next Record) {
	next.Version = 1 // no write is pending between actions, so versions would only multiply the states
	text := fmt.Sprint(next)
	if x.records[text] == nil {
		x.records[text] = &next
	}
	w.rec = x.records[text]
}

func (x *stepExplorer) apply(w *stepWorld, s *Swap) {
	if next, ok := x.rules.swap(s, w.rec, w.now, 0); ok {
		x.store(w, next)
	}
}

func (x *stepExplorer) claim(w *stepWorld, i int, lookup bool) bool {
	c := &w.workers[i]
	if c.phase != unclaimed || i > 0 && w.workers[i-1].phase == unclaimed {
		return false
	}
	r := &Request{Key: key, Attempt: AttemptID{15: byte(i + 1)}, InsertBefore: Never, Lease: shortLease, Policy: x.policy, Restored: w.restored}
	if w.restored != 0 {
		r.InsertBefore = 0
	}
	if lookup {
		if !w.quiet() || w.rec.StepState != StepOpen {
			return false
		}
		r.Recover, r.Lookups = w.rec.Fence, &StepChange{Reports: []StepReport{w.truth()}, Source: ByLookup, ResultBytesMax: ResultBytesDefault}
	}
	w.excused = w.excused || w.rec.State == Completed && w.rec.Expired(w.now)
	step := x.rules.decide(w.rec, r, w.now)
	if step.Insert {
		x.store(w, x.rules.fresh(r, w.now, 0))
	} else if step.Swap.Kind != NoSwap {
		x.apply(w, &step.Swap)
	}
	if a := x.rules.decide(w.rec, r, w.now).Answer; a.Decision == Granted {
		*c = stepWorker{phase: granted, fence: a.Fence, number: 1, barred: w.acknowledged != ""}
		x.readSteps(w, c, a.Steps)
	}
	return true
}

func (x *stepExplorer) readSteps(w *stepWorld, c *stepWorker, steps []StepRecord) {
	if len(steps) == 0 {
		return
	}
	switch s := steps[0]; {
	case s.Status == StepStarted:
		x.broken = "hold: granted while the step is open"
	case s.Status == StepNoEffect:
		c.number = s.Number + 1
	case w.effects == 0 || len(s.Result) == 0:
		x.broken = "replay: the step has had no effect, or has no result"
	case c.barred && string(s.Result) != w.acknowledged && s.Source != ByOperator && !w.excused:
		x.broken = "replay: the result is not the acknowledged one"
	default:
		c.phase = ended
	}
}

func (x *stepExplorer) advance(w *stepWorld, i int) bool {
	switch c := &w.workers[i]; {
	case c.phase == granted && x.held:
		c.phase, c.sent[StepStarted] = starting, true
	case c.phase == granted, c.phase == mayRun:
		if c.barred && !w.excused {
			x.broken = "I13: a later grant runs a step whose result was acknowledged"
		} else if x.held && w.effects > 0 && !w.excused && w.restored == 0 {
			x.broken = "hold: a held step has its effect twice"
		}
		c.phase, c.sent[StepFinished], w.effects = ended, true, min(w.effects+1, 2)
	default:
		return false
	}
	return true
}

func (x *stepExplorer) withdraw(w *stepWorld, i int) bool {
	c := &w.workers[i]
	possible := c.phase == starting || c.phase == mayRun
	c.phase, c.sent[StepNoEffect] = ended, true
	return possible
}

// deliver applies a save as the arbiter does after a wrong guess.
func (x *stepExplorer) deliver(w *stepWorld, i int, status StepStatus) bool {
	c, before := &w.workers[i], w.rec
	if !c.sent[status] {
		return false
	}
	report := StepReport{Name: stepName, Status: status, Number: c.number}
	if status == StepFinished {
		report.Number, report.Result = 0, []byte{'A' + byte(i)}
	}
	t := &Transition{Kind: SaveSteps, Key: key, Attempt: AttemptID{15: byte(i + 1)}, Fence: c.fence}
	t.Steps = &StepChange{Reports: []StepReport{report}, ResultBytesMax: ResultBytesDefault}
	next, changed, reply := x.rules.transition(t, w.rec, w.now)
	if !changed {
		t.Explain(w.rec, w.now)
		next, changed, reply = x.rules.transition(t, w.rec, w.now)
	}
	if changed {
		x.store(w, next)
	}
	switch {
	case w.rec.LeaseUntil < before.LeaseUntil || w.rec.Live(w.now) && !before.Live(w.now):
		x.broken = "save: it has shortened or revived a lease"
	case reply.Status != OK:
	case status == StepStarted && c.phase == starting:
		c.phase = mayRun
	case status == StepFinished && w.acknowledged == "":
		w.acknowledged = "none"
		for _, s := range w.rec.StepsWithResults() {
			w.acknowledged = string(s.Result)
		}
	}
	if before.StepState == StepOpen && w.rec.StepState != StepOpen && w.rec.State == InDoubt && !x.policy.Hold && !w.rec.AtCap() {
		x.broken = "I12: the step is closed, but its doubt remains"
	}
	return true
}

func (x *stepExplorer) finish(w *stepWorld, i int, kind TransitionKind) bool {
	c := &w.workers[i]
	if c.phase == unclaimed || kind == Complete && (c.phase != ended || c.sent[StepNoEffect]) {
		return false
	}
	t := &Transition{Kind: kind, Key: key, Attempt: AttemptID{15: byte(i + 1)}, Fence: c.fence, Completion: operatorResult}
	open := w.rec.StepState == StepOpen
	next, changed, _ := x.rules.transition(t, w.rec, w.now)
	if !changed {
		return false
	}
	if x.store(w, next); open && kind != Complete && next.Effective(w.now) != InDoubt {
		x.broken = "hold: a release with an open step leaves no doubt"
	}
	return true
}

func (x *stepExplorer) mark(w *stepWorld) bool {
	if !w.rec.Overdue(w.now) {
		return false
	}
	x.apply(w, new(NewSwap(PutInDoubt, w.rec, nil)))
	return true
}

func (x *stepExplorer) decideVerb(w *stepWorld) bool {
	state := w.rec.Effective(w.now)
	w.verb = stepVerb{w.truth().Status, w.rec.Fence, state}
	return state == InDoubt && w.quiet()
}

func (x *stepExplorer) sendVerb(w *stepWorld) bool {
	if w.verb.status == 0 {
		return false
	}
	v := &Verb{Kind: ResolveRetry, Key: key, Fence: w.verb.fence, State: w.verb.state, Actor: "operator"}
	if w.verb.status == StepFinished {
		v.Step = &StepReport{Name: stepName, Status: StepFinished, Result: []byte("found")}
	}
	ruling, swap := x.rules.rule(v, w.rec, w.now)
	if ruling == SwapAllowed {
		x.apply(w, &swap)
		w.excused = w.excused || w.restored != 0 && w.verb.status != StepFinished
	}
	return ruling == SwapAllowed
}

// restore loses the writes since the backup, and sets a restore mark.
func (x *stepExplorer) restore(w *stepWorld) bool {
	if w.backup == nil || w.restored != 0 {
		return false
	}
	w.now++
	w.rec, w.backup, w.restored = w.backup, nil, w.now
	w.now++
	return true
}

// exploreSteps searches breadth first. It returns the number of states, and the shortest history that breaks a rule.
func exploreSteps(s *stepScenario) (states int, broken string) {
	type visit struct {
		from   *visit
		action string
		world  stepWorld
	}
	x := &stepExplorer{stepScenario: s, records: map[string]*Record{}}
	actions, frontier := x.actions(), []*visit{{world: stepWorld{now: start, rec: &Record{}}}}
	known := map[stepWorld]bool{}
	for range s.depth {
		var next []*visit
		for _, v := range frontier {
			for _, a := range actions {
				w := v.world
				if x.broken = ""; !a.do(&w) {
					continue
				}
				if w.rec.unfinished() && w.rec.StepState != NoSteps && x.rules.sweepable(w.rec, w.now, 0) {
					x.broken = "I13: an event expires although a part of it has happened"
				}
				if x.broken != "" {
					history := []string{a.name}
					for ; v.from != nil; v = v.from {
						history = slices.Insert(history, 0, v.action)
					}
					return len(known), x.broken + "\n  " + strings.Join(history, "\n  ")
				}
				if !known[w] {
					known[w], next = true, append(next, &visit{v, a.name, w})
				}
			}
		}
		frontier = next
	}
	return len(known), ""
}

func stepScenarios() (all []stepScenario) {
	regrant := Policy{Window: shortWindow, Retention: shortRetention, HoldMax: shortHold, ResultBytesMax: ResultBytesDefault}
	hold, capped := regrant, regrant
	hold.Hold, capped.AttemptsMax = true, 2
	for name, policy := range map[string]Policy{"Regrant": regrant, "Hold": hold, "CapOfTwo": capped} {
		all = append(all,
			stepScenario{name: name + "/Plain", policy: policy, depth: 10},
			stepScenario{name: name + "/Held", policy: policy, held: true, depth: 12},
			stepScenario{name: name + "/Restore", policy: policy, held: true, restores: true, depth: 10})
	}
	for i := range all {
		all[i].rules = realRules()
	}
	return all
}

func TestNoHistoryRepeatsAFinishedStep(t *testing.T) {
	t.Parallel()
	for _, s := range stepScenarios() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			states, broken := exploreSteps(&s)
			if t.Logf("%d states", states); broken != "" || states < 1000 {
				t.Errorf("after %d states: %s", states, broken)
			}
		})
	}
}
