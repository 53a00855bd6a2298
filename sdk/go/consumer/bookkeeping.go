package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

// Workers share what they know about a message through bookkeeping events, which have no effect.

const bookkeepingTimeout = 5 * time.Second

var errNotRecorded = errors.New("the bookkeeping event has no completion")

// recordStore is Warifu or an inbox.
type recordStore interface {
	// record stores the body as the event's result, unless it is nil. Result.Replayed shows an earlier one.
	record(ctx context.Context, e warifu.Event, body []byte) (warifu.Result, error)
}

// exchange calls the store, if the handler has one.
func exchange(ctx context.Context, store recordStore, e warifu.Event, body []byte) (delivery.InputKind, warifu.Stored, error) {
	if store == nil {
		return delivery.Absent, warifu.Stored{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
	defer cancel()
	switch result, err := store.record(ctx, e, body); {
	case result.Replayed:
		return delivery.Found, result.Stored, nil
	case isRefused(err):
		return delivery.Refused, warifu.Stored{}, err
	case err != nil:
		return delivery.Errored, warifu.Stored{}, err
	}
	return delivery.Absent, warifu.Stored{}, nil
}

func (j *job) exchangeCrashRecord(ctx context.Context, effect delivery.Effect, in *delivery.Input) {
	e, store := j.event(), j.records
	if a := j.attempt; a != nil {
		e, store = *a.admitting.event, a.admitting.handler
	} else {
		ctx = j.stopping
	}
	e.ID = crashRecordID(e.ID, effect.Record, j.lineage, j.state.Schedule.Attempt)
	var body []byte
	if effect.Kind == delivery.WriteRecord {
		body = strconv.AppendInt(nil, time.Now().UnixMilli(), 10)
	}
	kind, stored, err := exchange(ctx, store, e, body)
	in.Kind, in.At = kind, stored.CompletedAt
	// The store's clock may differ from the workers', which measure the period.
	if ms, invalid := strconv.ParseInt(string(stored.Body), 10, 64); invalid == nil {
		in.At = time.UnixMilli(ms)
	}
	if effect.Record == delivery.TriedRecord {
		j.attempt.admitting.postponedBy = err
	} else if err != nil {
		j.log().WarnContext(ctx, "warifu: a crash verdict was not shared", "error", err)
	}
}

func (j *job) recordProgress(ctx context.Context, effect delivery.Effect, in *delivery.Input) {
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	marker := warifu.Event{Consumer: j.cfg.Name, ID: retryMarkerID(j.identity.ID, effect.Number), Digests: j.identity.Digests, Time: j.identity.Time}
	atMs, elapsedMs := time.Now().UnixMilli(), effect.Delay.Milliseconds()
	kind, stored, err := exchange(ctx, j.records, marker, fmt.Appendf(nil, "%d.%d", atMs, elapsedMs))
	if err != nil {
		j.log().WarnContext(ctx, "warifu: a retry marker was not recorded", "error", err)
	}
	_, _ = fmt.Sscanf(string(stored.Body), "%d.%d", &atMs, &elapsedMs) // a marker without a body counts as the job's own
	in.Kind, in.At, in.Elapsed = kind, time.UnixMilli(atMs), time.Duration(elapsedMs)*time.Millisecond
}

// exchangeSchedule saves the delivery's schedule, or reads that of an earlier grant.
func (j *job) exchangeSchedule(ctx context.Context, effect delivery.Effect, in *delivery.Input) {
	e, store := j.event(), j.records
	if a := j.attempt; a != nil {
		store = a.admitting.handler
	}
	e.ID, e.Digests = savedScheduleID(e.ID, effect.Number), j.identity.Digests
	var body []byte
	if schedule := j.state.Schedule; effect.Kind == delivery.SaveSchedule {
		schedule.Next = cmp.Or(schedule.Next, time.Now())
		body = []byte(schedule.Encode())
	}
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	kind, stored, err := exchange(ctx, store, e, body)
	if err != nil {
		j.log().WarnContext(ctx, "warifu: a retry schedule was not shared", "error", err)
	}
	in.Kind, in.Schedule = kind, delivery.DecodeSchedule(string(stored.Body), time.Now(), j.rules.RetryPeriod)
}

func (h *serviceHandler) record(ctx context.Context, e warifu.Event, body []byte) (warifu.Result, error) {
	complete := func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		switch {
		case g.Unprotected: // an operator would get a finding about it
			return warifu.Completion{}, warifu.Retryable(warifu.ErrUnavailable)
		case body == nil:
			return warifu.Completion{}, warifu.Retryable(errNotRecorded)
		}
		return warifu.Completion{Body: body}, nil
	}
	var result warifu.Result
	err := tryEventTimes(&e, func() (err error) {
		result, err = h.client.Do(ctx, e, complete)
		return err
	})
	if errors.Is(err, errNotRecorded) {
		err = nil
	}
	return result, err
}

// tryEventTimes calls claim until the server accepts the time of the bookkeeping event e. That is normally the time
// of its real event. But a real event that stays unfinished can outlast the retention. The worker's clock is
// the last resort, for a consumer that requires a time.
func tryEventTimes(e *warifu.Event, claim func() error) error {
	err := claim()
	if errors.Is(err, warifu.ErrTooOld) {
		e.Time = time.Time{}
		if err = claim(); errors.Is(err, warifu.ErrInvalid) || isRestored(err) {
			e.Time = time.Now()
			err = claim()
		}
	}
	return err
}

// isRefused reports whether no retry can record the bookkeeping event.
func isRefused(err error) bool {
	return errors.Is(err, warifu.ErrInvalid) || errors.Is(err, warifu.ErrMismatch) || errors.Is(err, warifu.ErrTooOld) || errors.Is(err, warifu.ErrInDoubt)
}
