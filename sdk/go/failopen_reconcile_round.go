package warifu

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/runs"
)

// step is what a round did.
type step struct {
	more    bool // there may be runs left
	settled bool // there are fewer than before
}

// round settles one request's worth of the journal. What fails stays there, and is
// sent again in the next pass: it is settled once all the same. The error is the
// request's, or at the end of a pass that of a run that stays.
func (r *reconciler) round(ctx context.Context) (step, *Error) {
	entries, mark, cause := r.client.unprotected.journal.Pending(r.after, r.most)
	if cause != nil {
		return step{}, journalFault(cause)
	}
	if len(entries) == 0 {
		// Runs that began before others may have ended after them: a pass that did
		// not see the first run says nothing of the journal as a whole.
		kept, again := r.kept, r.after.Any()
		r.after, r.kept = runs.Mark{}, nil
		return step{more: again}, kept
	}
	n := fitting(entries)
	settled, err := r.exchange(ctx, entries[:n])
	if err != nil && !r.past(n, err) {
		return step{more: true}, err
	}
	r.after = mark.Of(n - 1)
	if err != nil {
		r.kept = err
		return step{more: true}, err
	}
	r.most = min(reconcileItems, 2*r.most)
	return step{more: true, settled: len(settled) > 0}, r.forget(mark.Of(settled...))
}

// past reports whether a pass goes on behind a request of n runs that failed. Where
// one of them may be why, it is looked for, in fewer and fewer runs, and left behind
// when it was sent alone.
func (r *reconciler) past(n int, err *Error) bool {
	if !errors.Is(err, ErrInternal) && !errors.Is(err, ErrInvalid) && !errors.Is(err, ErrReply) {
		return false
	}
	r.most = max(1, n/2)
	return n == 1
}

// forget has the journal forget what is settled.
func (r *reconciler) forget(mark runs.Mark) *Error {
	if !mark.Any() {
		return nil
	}
	err := r.client.unprotected.journal.Settled(mark)
	r.client.unprotected.closed.Store(false) // there is room again
	r.done.Store(0)
	if err != nil { // they may be sent once more after a restart
		return journalFault(err)
	}
	return nil
}

func journalFault(cause error) *Error {
	return &Error{Op: opReconcile, kind: ErrUnavailable, cause: cause, NotApplied: true}
}

// fitting is how many entries one request carries; at least one.
func fitting(entries []runs.Entry) int {
	bytes := 0
	for i := range entries {
		e := &entries[i]
		bytes += itemBytes + len(e.Consumer) + len(e.EventID) + len(e.AttemptID)
		for _, d := range e.Digests {
			bytes += itemBytes + len(d.Scheme) + len(d.Value)
		}
		if c := e.Completion; c != nil {
			bytes += len(c.Body) + len(c.ContentType) + len(c.SHA256)
			for k, v := range c.Metadata {
				bytes += itemBytes + len(k) + len(v)
			}
		}
		if bytes > batchBytesMax && i > 0 {
			return i
		}
	}
	return len(entries)
}

// exchange sends runs and returns the places of those that are settled. Runs whose
// completion is refused are sent once more, without what it left: that they ran
// matters more.
func (r *reconciler) exchange(ctx context.Context, entries []runs.Entry) (settled []int, err *Error) {
	results, err := r.send(ctx, entries)
	if err != nil {
		return nil, err
	}
	var again []runs.Entry
	var places []int
	for i := range entries {
		if bare := r.bare(&entries[i], results[i]); bare != nil {
			again, places = append(again, *bare), append(places, i)
		} else if r.settle(&entries[i], results[i]) {
			settled = append(settled, i)
		}
	}
	return append(settled, r.insist(ctx, again, places)...), nil
}

// insist sends runs without what they left, and returns the places of those that are
// settled among these.
func (r *reconciler) insist(ctx context.Context, again []runs.Entry, places []int) (settled []int) {
	if len(again) == 0 {
		return nil
	}
	results, err := r.send(ctx, again)
	if err != nil {
		r.kept = err
		return nil
	}
	for n := range again {
		if r.settle(&again[n], results[n]) {
			settled = append(settled, places[n])
		}
	}
	return settled
}

func (r *reconciler) send(ctx context.Context, entries []runs.Entry) ([]*warifuv1.ReconcileResult, *Error) {
	request := &warifuv1.ReconcileRequest{Items: make([]*warifuv1.ReconcileItem, len(entries))}
	for i := range entries {
		request.Items[i] = reconcileItem(&entries[i])
	}
	try, cancel := context.WithTimeout(ctx, r.client.timeout)
	defer cancel()
	trip := r.client.breaker.Always()
	reply, err := r.client.rpc.Reconcile(try, request)
	var fault *Error
	switch {
	case err != nil:
		fault = failedCall(opReconcile, err)
	case reply.GetProtocolVersion() != protocolVersion:
		fault = distrust(opReconcile, errProtocol.Error())
	case len(reply.GetResults()) != len(entries):
		fault = distrust(opReconcile, "the response has the wrong number of results")
	}
	r.client.tripEnded(ctx, trip, fault)
	return reply.GetResults(), fault
}

func reconcileItem(e *runs.Entry) *warifuv1.ReconcileItem {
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

func completionOf(c *runs.Completion) *warifuv1.Completion {
	return &warifuv1.Completion{
		Outcome: warifuv1.Outcome(c.Outcome), Result: c.Body, ContentType: c.ContentType, Metadata: c.Metadata,
		ResultOmitted: warifuv1.ResultOmitted(c.Omitted), ResultSha256: c.SHA256,
	}
}

// bare returns the run without what its completion left, where it was refused for
// that; nil otherwise.
func (r *reconciler) bare(e *runs.Entry, result *warifuv1.ReconcileResult) *runs.Entry {
	item := result.GetError()
	if item == nil || e.Completion == nil || Omission(e.Completion.Omitted) == RanUnprotected { //nolint:gosec // a small enum
		return nil
	}
	fault := failedItem(opReconcile, item)
	if !refusedForGood(fault) || !strings.HasPrefix(fieldOf(fault), "completion") {
		return nil
	}
	own := *e
	own.Completion = &runs.Completion{Outcome: e.Completion.Outcome, Omitted: int32(RanUnprotected)}
	return &own
}

// settle notes what became of one run; false when it has to be sent again.
func (r *reconciler) settle(e *runs.Entry, result *warifuv1.ReconcileResult) bool {
	is := Reconciled{Consumer: e.Consumer, EventID: e.EventID, AttemptID: e.AttemptID, Ran: e.Ran, At: e.At}
	if item := result.GetError(); item != nil {
		fault := failedItem(opReconcile, item)
		if !refusedForGood(fault) {
			r.kept = fault
			return false
		}
		is.Err = fault
		r.client.log.Warn("warifu: dropped an unprotected run that cannot be reconciled", "consumer", e.Consumer, "error", fault)
	} else {
		a := result.GetReconcile()
		if a.GetSettlement() == warifuv1.Settlement_SETTLEMENT_UNSPECIFIED ||
			a.GetConsumer() != e.Consumer || a.GetEventId() != e.EventID || a.GetAttemptId() != e.AttemptID {
			r.kept = distrust(opReconcile, "the response is for a different run or has no settlement")
			return false
		}
		is.Settlement, is.State = Settlement(a.GetSettlement()), stateOf(a.GetState()) //nolint:gosec // a small enum
		is.FindingID = strings.Clone(a.GetFindingId())
	}
	if int(is.Settlement) < len(r.counts) {
		r.counts[is.Settlement].Add(1)
	}
	r.done.Add(1)
	r.client.unprotected.settled(keyOf(e.Consumer, e.EventID))
	r.tell(is)
	return true
}

// tell hands a settlement to who wants to know. A panic of theirs must not end the
// process from a goroutine that is not theirs, nor Close halfway.
func (r *reconciler) tell(is Reconciled) {
	if r.told == nil {
		return
	}
	defer func() {
		if p := recover(); p != nil { // its text may hold anything
			r.client.log.Error("warifu: the WithReconciled callback panicked", "consumer", is.Consumer, "panic", fmt.Sprintf("%T", p))
		}
	}()
	r.told(is)
}

// refusedForGood reports whether sending a run again can never help: it breaks a
// rule by itself, or its attempt is known to have ended. A time that is in the
// server's future comes to pass; a key, a tenant and a consumer can be put right,
// and until then the run is kept.
func refusedForGood(e *Error) bool {
	if errors.Is(e.kind, ErrInvalid) {
		return fieldOf(e) != "ran_at"
	}
	return errors.Is(e.kind, ErrAttemptEnded)
}

// fieldOf is the field of a run that was refused, without the run's place in the
// request: "items[3].ran_at".
func fieldOf(e *Error) string {
	if _, field, placed := strings.Cut(e.Field, "]."); placed && strings.HasPrefix(e.Field, "items[") {
		return field
	}
	return e.Field
}
