package main

// mutant is a bug: a file in which one piece of text is replaced.
type mutant struct{ name, file, correct, wrong string }

var mutants = []mutant{
	{
		"renewal-stops", "sdk/go/do_lease_renewal.go",
		`"warifu: failed to renew a lease", "consumer", g.Consumer, "fence", g.Fence, "error", err)`,
		`"warifu: failed to renew a lease"); return`,
	},
	{"completion-not-resent", "sdk/go/do_completion.go", "c.pending.enqueue(p)", "c.pending.remove(p)"},
	{"attempt-not-abandoned", "sdk/go/failure_policy.go", "c.abandonClaim(e, s.attemptID, err != nil && s.wait != 0)", ""},
	{
		"unconfirmed-copy-acked", "sdk/go/internal/delivery/copy_result.go",
		"m.await(CopyDelayed, wait)", "m.await(CopyDelayed, wait); if m.in.Stopping { m.finish(Acknowledge) }",
	},
	{"ordered-message-parked", "sdk/go/internal/delivery/copy.go", "m.ordered || ", ""},
	{
		"unknown-outcome-released", "sdk/go/idemhttp/exchange.go",
		"\tcase actionRelease:\n\t\treturn warifu.Completion{}, warifu.Retryable(errReleased)\n\tcase actionLeave:",
		"\tcase actionRelease, actionLeave:\n\t\treturn warifu.Completion{}, warifu.Retryable(errReleased)\n\tcase 99:",
	},
	{
		"unknown-as-not-applied", "server/arbiter/errors.go",
		"if errors.Is(err, sentinel) {", "if errors.Is(err, storage.ErrUnknown) {\nreturn storage.ErrUnavailable\n} else if errors.Is(err, sentinel) {",
	},
	{"log-not-synced", "storage/pebble/wal.go", "err := s.file.SyncData();", "err := error(nil);"},
	{"hold-ignored", "server/tenant/consumer.go", "Hold: full.Hold, ", ""},

	// The second set. The judge was not tuned to it.
	{"extension-not-stored", "storage/claim/transition.go", "min(dated.Add(t.Lease), next.HoldUntil))", "now)"},
	{"any-attempt-abandoned", "storage/claim/transition.go", "cur.AttemptID == t.Attempt && cur.releasable", "cur.releasable"},
	{"late-completion-refused", "storage/claim/transition.go", "case InProgress, InDoubt, Released:", "case InProgress, Released:"},
	{"retryable-not-released", "sdk/go/do.go", "errors.Join(err, c.releaseAfter(ctx, g, steps.saver, s.generatedID)), true)", "err, true)"},
	{"journal-ignored", "sdk/go/failopen_local.go", "if !c.unprotected.hasUnreconciled(keyOf(e.Consumer, e.ID)) {", "if true {"},
	{"recovery-delay-ignored", "sdk/go/recovery.go", "inDoubt.doubt.age; left > 0 {", "inDoubt.doubt.age; false {"},
	{"disconnect-cancels-handler", "sdk/go/idemhttp/exchange.go", "ctx = context.WithoutCancel(r.Context())", "ctx = r.Context()"},
	{
		"unstarted-message-acked", "sdk/go/internal/delivery/step.go",
		"== Interrupted:\n\t\tm.giveUp()", "== Interrupted:\n\t\tm.finish(Acknowledge)",
	},
	{"schedule-not-copied", "sdk/go/consumer/forward.go", "j.state.Schedule.Encode() + ", ""},

	{"downtime-counts-against-leases", "internal/uptime/store.go", "r.LeaseUntil); left > 0 {", "r.LeaseUntil); left > Grace {"},

	// The gate.
	{"due-time-ignored", "storage/claim/progress.go", " || s.DueIn > 0", ""},
	{"give-up-ignored", "storage/claim/progress.go", " || s.GivenUp {", " {"},
	{"crashes-not-counted", "storage/claim/progress.go", "p := rec.ProgressAt(now)", "p := DecodeProgress(rec.Progress)"},
	{
		"deferral-writes", "storage/claim/progress.go", "return finalStep(Answer{Decision: Deferred,",
		"if rec.State == InProgress {\nswap := NewSwap(SaveProgress, rec, nil)\nswap.Release = true\nreturn Step{Swap: swap}\n}\nreturn finalStep(Answer{Decision: Deferred,",
	},
	{"last-try-at-once", "sdk/go/internal/delivery/crash.go", "&& untilLastTry > 0:", "&& false:"},

	// The save.
	{"save-not-sent", "sdk/go/consumer_hooks.go", "err := c.save(ctx, g, &f)", "var err *Error\nif f.Release {\nerr = c.save(ctx, g, &f)\n}"},
	{"save-not-resent", "sdk/go/consumer_hooks.go", "c.releases.enqueue(&pendingCompletion{grant: *g, failure: &f})\n\treturn err", "return nil"},
	{"save-not-carried", "sdk/go/consumer/forward.go", " + j.unreported.encode(c.Headers == delivery.AllHeaders)", ""},
	{"save-keeps-crashes", "storage/claim/progress.go", "Progress{Reported: rec.Attempt, At: now,", "Progress{Crashes: DecodeProgress(rec.Progress).Crashes, Reported: rec.Attempt, At: now,"},
	{"save-does-not-release", "storage/claim/progress.go", "s.Release && rec.State != Released", "false"},
	{"schedule-not-shared", "sdk/go/internal/delivery/deferred.go", "s := m.in.Schedule", "s := m.Schedule"},

	// An outage.
	{"outage-excuses-unknown", "sdk/go/internal/delivery/schedule.go", "bool { return p.RetryPeriod > 0 }", "bool { return false }"},

	// A stop.
	{"completion-not-parked", "sdk/go/internal/delivery/give_up.go", "case m.in.Finished && m.copyable:", "case false:"},

	// Renames.
	{"alias-not-stored", "server/admin/aliases.go", ", registry.Put(alias)", ""},
	{
		"reply-names-stored-consumer", "server/internal/claimsvc/reconcile.go", "(*a).message(items[i])",
		"(*a).message(&warifuv1.ReconcileItem{Consumer: r.Claim.Key.Consumer, EventId: items[i].GetEventId(), AttemptId: items[i].GetAttemptId()})",
	},

	// Observe mode.
	{"report-not-resent", "sdk/go/observe_queue.go", "o.queue.Add(r, r, 0)", "o.end(r)"},
	{"report-not-journaled", "sdk/go/observe_report.go", `c.unprotected.path == "" ||`, "true ||"},

	// Callers of Claim and Do.
	{"callers-attempt-abandoned", "sdk/go/failure_policy.go", "!unanswered || !s.generatedID ||", "!unanswered ||"},
	{"unprotected-grant-kept", "sdk/go/claim.go", "c.startExpiry(&result.Grant, s.lease)", ""},

	// Steps: the save.
	{"step-save-not-awaited", "sdk/go/step_run.go", "return stepRefusal(marks.UnavailableError{Err: err})", "return nil"},
	{"late-step-not-released", "sdk/go/step_run.go", "err != nil && !IsRetryable(err))", "err != nil)"},

	// Steps: the replay.
	{"finished-step-runs", "sdk/go/step_run.go", "case recorded.Status == progress.Finished:", "case recorded.Status == progress.Finished && s.held:"},
	{"other-step-replayed", "sdk/go/step_run.go", "return &recorded, nil", "return &r.recorded[0], nil"},

	// Steps: the hold.
	{"unknown-step-withdrawn", "sdk/go/step_run.go", "case r.outcomeKnown(err):", "default:"},
	{"held-step-unprotected", "sdk/go/step_run.go", "if s.held {\n\t\tif err := r.start(", "if s.held && !r.grant.Unprotected {\n\t\tif err := r.start("},
	{"open-step-counts", "sdk/go/consumer/handler.go", "case failed && leftStepOpen(err):", "case false:"},

	// Batches.
	{"unreported-item-acked", "sdk/go/internal/bulk/seat.go", "err = ErrUnreported", "for i := range reports {\nreports[i].Set(*new(C), nil)\n}"},
	{"unknown-batch-split", "sdk/go/internal/bulk/seat.go", " && h.Splits(err):", ":"},
	{"failed-batch-not-split", "sdk/go/internal/bulk/seat.go", " && h.Splits(err):", " && false:"},
	{"key-shares-batch", "sdk/go/consumer/job.go", "case j.place.turn == nil:", "case j.place.turn == nil, j.cfg.BatchSize > 1:"},
}
