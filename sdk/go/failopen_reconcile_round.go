package warifu

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/batch"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

// The reconciler reports the journal's unprotected runs to the server. A round sends one batch, and
// a pass is the series of rounds that covers the whole journal. A run is settled, and leaves the
// journal, once the server has accepted or permanently rejected it.

type roundResult struct {
	more       bool // there may be runs left
	progressed bool // at least one run was reconciled
}

// round reconciles the next batch of runs. A run that cannot be reconciled stays in the journal and
// is resent on the next pass, which is safe. round returns its request's error or, at the end of a
// pass, the last error that caused a run to be skipped (passErr).
func (r *reconciler) round(ctx context.Context) (roundResult, *Error) {
	entries, mark, cause := r.client.unprotected.journal.Pending(r.cursor, r.batchSize)
	if cause != nil {
		return roundResult{}, journalError(cause)
	}
	if len(entries) == 0 {
		// The pass is over, but it skipped the runs whose handlers were still running, and those
		// may have ended since. Only an empty read from the journal's start proves that no runs are
		// left.
		passErr, more := r.passErr, r.cursor.Any()
		r.cursor, r.passErr = runjournal.Mark{}, nil
		return roundResult{more: more}, passErr
	}
	n := countFitting(entries)
	settled, err := r.reconcile(ctx, entries[:n])
	if err != nil && !r.bisect(n, err) {
		return roundResult{more: true}, err
	}
	r.cursor = mark.Of(n - 1)
	if err != nil {
		r.passErr = err
		return roundResult{more: true}, err
	}
	r.batchSize = min(reconcileItems, 2*r.batchSize)
	return roundResult{more: true, progressed: len(settled) > 0}, r.removeFromJournal(mark.Of(settled...))
}

// bisect halves the batch size if one of the batch's n runs may have caused err. It returns true
// once the failing batch has a single run, which the reconciler can then skip.
func (r *reconciler) bisect(n int, err *Error) bool {
	if !errors.Is(err, ErrInternal) && !errors.Is(err, ErrInvalid) && !errors.Is(err, ErrReply) {
		return false
	}
	r.batchSize = max(1, n/2)
	return n == 1
}

func (r *reconciler) removeFromJournal(mark runjournal.Mark) *Error {
	if !mark.Any() {
		return nil
	}
	err := r.client.unprotected.journal.Settled(mark)
	r.client.unprotected.unwritable.Store(false) // the journal has free space again
	r.unflushed.Store(0)
	if err != nil { // the runs may be resent after a restart
		return journalError(err)
	}
	return nil
}

func journalError(cause error) *Error {
	return &Error{Op: opReconcile, kind: ErrUnavailable, cause: cause, NotApplied: true}
}

// countFitting returns how many entries fit in one request, but at least one.
func countFitting(entries []runjournal.Entry) int {
	bytes := 0
	for i := range entries {
		e := &entries[i]
		bytes += itemOverheadBytes + len(e.Consumer) + len(e.EventID) + len(e.AttemptID)
		for _, d := range e.Digests {
			bytes += itemOverheadBytes + len(d.Scheme) + len(d.Value)
		}
		if c := e.Completion; c != nil {
			bytes += len(c.Body) + len(c.ContentType) + len(c.SHA256)
			for k, v := range c.Metadata {
				bytes += itemOverheadBytes + len(k) + len(v)
			}
		}
		if bytes > batch.BytesMax && i > 0 {
			return i
		}
	}
	return len(entries)
}

// reconcile sends runs and returns the indexes of the settled ones. If the server rejects a run's
// completion, the run is resent with only its outcome, so that the event is still recorded as done.
func (r *reconciler) reconcile(ctx context.Context, entries []runjournal.Entry) (settled []int, err *Error) {
	results, err := r.send(ctx, entries)
	if err != nil {
		return nil, err
	}
	var resend []runjournal.Entry
	var indexes []int // in entries, of the runs to resend
	for i := range entries {
		if stripped := r.stripRejectedResult(&entries[i], results[i]); stripped != nil {
			resend = append(resend, *stripped)
			indexes = append(indexes, i)
		} else if r.recordResult(&entries[i], results[i]) {
			settled = append(settled, i)
		}
	}
	if len(resend) == 0 {
		return settled, nil
	}
	resent, err := r.reconcile(ctx, resend) // recurses only once, because a run is stripped only once
	if err != nil {
		r.passErr = err
	}
	for _, n := range resent {
		settled = append(settled, indexes[n])
	}
	return settled, nil
}

func (r *reconciler) send(ctx context.Context, entries []runjournal.Entry) ([]*warifuv1.ReconcileResult, *Error) {
	items := make([]*warifuv1.ReconcileItem, len(entries))
	var abandoned []*abandonedAttempt
	for i := range entries {
		items[i] = reconcileItem(&entries[i])
		abandoned = append(abandoned, r.client.abandoned.find(&Event{Consumer: entries[i].Consumer, ID: entries[i].EventID})...)
	}
	// The server records no run while another attempt holds its event, even one that never started.
	if err := r.client.abandoned.sendAll(ctx, abandoned, false); err != nil {
		return nil, err
	}
	rt := r.client.requests.conn.Breaker.Always()
	results, err := r.client.requests.reconcile(ctx, items)
	r.client.requests.conn.End(ctx, rt, isOutage(err))
	return results, err
}

func reconcileItem(e *runjournal.Entry) *warifuv1.ReconcileItem {
	m := &warifuv1.ReconcileItem{
		Consumer: e.Consumer, EventId: e.EventID, AttemptId: e.AttemptID, RanAt: timestamppb.New(e.At),
		Evidence: warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN,
	}
	for _, d := range e.Digests {
		m.Digests = append(m.Digests, &warifuv1.Digest{Scheme: d.Scheme, Value: d.Value})
	}
	if !e.Ran {
		return m
	}
	m.Evidence = warifuv1.Evidence_EVIDENCE_RAN
	if c := e.Completion; c != nil {
		m.Completion = completionOf(c)
	}
	return m
}

func completionOf(c *runjournal.Completion) *warifuv1.Completion {
	return &warifuv1.Completion{
		Outcome: warifuv1.Outcome(c.Outcome), Result: c.Body, ContentType: c.ContentType, Metadata: c.Metadata,
		ResultOmitted: warifuv1.ResultOmitted(c.Omitted), ResultSha256: c.SHA256,
	}
}

// stripRejectedResult returns a copy of the run with only its outcome if the server rejected its
// completion, and otherwise nil.
func (r *reconciler) stripRejectedResult(e *runjournal.Entry, result *warifuv1.ReconcileResult) *runjournal.Entry {
	item := result.GetError()
	if item == nil || e.Completion == nil || Omission(e.Completion.Omitted) == RanUnprotected { //nolint:gosec // a small enum
		return nil
	}
	callErr := fromItemError(opReconcile, item)
	if !permanentlyRejected(callErr) || !strings.HasPrefix(fieldOf(callErr), "completion") {
		return nil
	}
	clone := *e
	clone.Completion = &runjournal.Completion{Outcome: e.Completion.Outcome, Omitted: int32(RanUnprotected)}
	return &clone
}

// recordResult handles the server's reply for one run. It returns false if the run must be resent.
func (r *reconciler) recordResult(e *runjournal.Entry, result *warifuv1.ReconcileResult) bool {
	reconciled := Reconciled{Consumer: e.Consumer, EventID: e.EventID, AttemptID: e.AttemptID, Ran: e.Ran, At: e.At}
	if item := result.GetError(); item != nil {
		callErr := fromItemError(opReconcile, item)
		if !permanentlyRejected(callErr) {
			r.passErr = callErr
			return false
		}
		reconciled.Err = callErr
		r.client.log.Warn("warifu: dropped an unprotected run that cannot be reconciled", "consumer", e.Consumer, "error", callErr)
	} else {
		reply := result.GetReconcile()
		if reply.GetSettlement() == warifuv1.Settlement_SETTLEMENT_UNSPECIFIED ||
			reply.GetConsumer() != e.Consumer || reply.GetEventId() != e.EventID || reply.GetAttemptId() != e.AttemptID {
			r.passErr = invalidResponse(opReconcile, "the response is for a different run or has no settlement")
			return false
		}
		reconciled.Settlement, reconciled.State = Settlement(reply.GetSettlement()), stateOf(reply.GetState()) //nolint:gosec // a small enum
		reconciled.FindingID = strings.Clone(reply.GetFindingId())
	}
	if int(reconciled.Settlement) < len(r.counts) {
		r.counts[reconciled.Settlement].Add(1)
	}
	r.unflushed.Add(1)
	r.client.freeIfExpired(runKey{keyOf(e.Consumer, e.EventID), e.AttemptID})
	r.client.unprotected.untrack(keyOf(e.Consumer, e.EventID))
	r.notify(reconciled)
	return true
}

// notify calls the WithReconciled callback. It recovers from a panic, which would otherwise crash
// the process from a background goroutine or interrupt Close.
func (r *reconciler) notify(reconciled Reconciled) {
	if r.callback == nil {
		return
	}
	defer func() {
		if p := recover(); p != nil { // log only the type, because the value may be sensitive
			r.client.log.Error("warifu: the WithReconciled callback panicked", "consumer", reconciled.Consumer, "panic", fmt.Sprintf("%T", p))
		}
	}()
	r.callback(reconciled)
}

// permanentlyRejected reports whether resending a run can never succeed. It is false for errors
// that can go away: a run's timestamp (ran_at) that is ahead of the server's clock becomes valid
// with time, and an operator can fix an API key, tenant or consumer.
func permanentlyRejected(e *Error) bool {
	if errors.Is(e.kind, ErrInvalid) {
		return fieldOf(e) != "ran_at"
	}
	return errors.Is(e.kind, ErrAttemptEnded)
}

// fieldOf returns e.Field without its batch index: "items[3].ran_at" becomes "ran_at".
func fieldOf(e *Error) string {
	if _, field, indexed := strings.Cut(e.Field, "]."); indexed && strings.HasPrefix(e.Field, "items[") {
		return field
	}
	return e.Field
}
