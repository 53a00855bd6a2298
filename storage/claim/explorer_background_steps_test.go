//go:build !race

package claim

// The model checker's steps other than client calls: time, the sweep, the lease monitor,
// the retention job and operators. Each returns false if the step is not possible. Those that
// read and write in separate steps keep a pending Swap (a compare-and-swap) in between.

// advanceTime moves the clock to, or to just before, the next instant at which a rule changes its result.
func (x *explorer) advanceTime(w *modelState, justBefore bool) bool {
	to := Never
	stops := [...]Time{w.rec.ExpiresAt, w.rec.ExpiresAt.Add(shortGrace), x.cutoff, w.ledger.progress.due, w.rec.LeaseUntil, w.rec.HoldUntil}
	for i, at := range stops {
		// The last two stops apply only to a record in progress.
		if at > w.now && (i < 4 || w.rec.State == InProgress) {
			to = min(to, at)
		}
	}
	if to == Never || (justBefore && to-1 == w.now) {
		return false
	}
	if justBefore {
		to--
	}
	w.now = to
	return true
}

func (x *explorer) sweep(w *modelState) bool {
	if w.rec.State == Absent || !x.rules.sweepable(w.rec, w.now, shortGrace) {
		return false
	}
	w.rec = &Record{}
	return true
}

// stepLeaseMonitor is the lease monitor. It reads an overdue record (an expired lease that may not be
// granted again) in one step, and marks it as in doubt in a later one.
func (x *explorer) stepLeaseMonitor(w *modelState, commit bool) bool {
	if !commit {
		if w.monitor != nil || !w.rec.Overdue(w.now) {
			return false
		}
		w.monitor = &Swap{Kind: PutInDoubt, Key: key, Fence: w.rec.Fence, Version: w.rec.Version}
		return true
	}
	if w.monitor == nil {
		return false
	}
	if after, applied := x.rules.swap(w.monitor, w.rec, w.now, 0); applied {
		x.write(w, after, writeCause{kind: PutInDoubt})
	}
	w.monitor = nil
	return true
}

// stepRetentionJob is the job that applies a new retention to stored records. It reads in one
// step, and writes in a later one.
func (x *explorer) stepRetentionJob(w *modelState, commit bool) bool {
	switch {
	case !commit:
		if w.retain != nil || w.rec.State == Absent {
			return false
		}
		w.retain = new(NewRetain(w.rec, x.newPolicy.Window, x.newPolicy.Retention))
		return true
	case w.retain == nil:
		return false
	}
	if after, applied := x.rules.swap(w.retain, w.rec, w.now, 0); applied {
		x.write(w, after, writeCause{kind: Retain})
	}
	w.retain = nil
	return true
}

var verbOf = map[action]SwapKind{adminResolvesComplete: ResolveComplete, adminResolvesRetry: ResolveRetry, adminForgets: Forget}

// stepOperator is an operator, who reads the record, sends an action (Verb) and commits
// its write in separate steps. A history has one action, which may be resent.
func (x *explorer) stepOperator(w *modelState, a action) bool {
	o := &w.admin
	switch a {
	case adminSends:
		if o.verb == nil || o.swap != nil {
			return false
		}
		switch ruling, s := x.rules.rule(o.verb, w.rec, w.now); {
		case ruling == SwapAllowed:
			o.swap = &s
		case ruling == Done && o.verb.Kind == ResolveRetry:
			x.noteRetryDone(w, o.verb)
		}
	case adminCommits:
		if o.swap == nil {
			return false
		}
		if after, applied := x.rules.swap(o.swap, w.rec, w.now, 0); applied {
			x.write(w, after, writeCause{kind: o.swap.Kind, verb: o.verb})
		}
		o.swap = nil
	default:
		if o.verb != nil || w.rec.State == Absent {
			return false
		}
		o.verb = &Verb{Kind: verbOf[a], Key: key, Fence: w.rec.Fence, State: w.rec.Effective(w.now), Result: operatorResult}
	}
	return true
}
