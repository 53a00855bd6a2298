package consumer

import (
	"context"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

func (j *job) log() *slog.Logger {
	attrs := []any{"topic", j.Message.Topic}
	if id := j.eventID.Load(); id != nil && *id != "" && !j.cfg.HideEventIDs {
		attrs = append(attrs, "event_id", *id)
	}
	if j.Position != "" {
		attrs = append(attrs, "position", j.Position)
	}
	return j.cfg.Logger.With(attrs...)
}

func (j *job) logSignal(ctx context.Context, s delivery.Signal) {
	switch log := j.log(); s {
	case delivery.LogFailure, delivery.LogExcusedFailure:
		log.WarnContext(ctx, "warifu: handler failed", "attempt", max(j.state.Failures, j.state.Schedule.Failures), "counted", s == delivery.LogFailure, "error", j.cause)
	case delivery.LogFailingEvent:
		if isUnavailable(j.cause) {
			log.WarnContext(ctx, "warifu: a configured function is unavailable for one message", "error", j.cause)
		} else {
			log.WarnContext(ctx, "warifu: claims fail for one event", "error", j.cause)
		}
	case delivery.LogRunsAlone:
		log.WarnContext(ctx, "warifu: message runs alone, because earlier attempts ended without an outcome")
	case delivery.LogAwaitsLastTry:
		log.WarnContext(ctx, "warifu: message waits for its last try, because it is too large to park",
			"wait", time.Until(j.state.Schedule.Next).Round(time.Second), "fix", "raise the parking destination's size limit")
	case delivery.LogAwaitsRestoreMark:
		log.WarnContext(ctx, "warifu: message waits until the restore mark is settled", "error", j.cause)
	case delivery.LogHeadersDropped:
		log.WarnContext(ctx, "warifu: headers were dropped to fit a copy", "kept", len(j.copyHeaders()))
	case delivery.LogTooLarge:
		log.ErrorContext(ctx, "warifu: message is too large to dead-letter", "error", j.oversize, "fix", "raise the destination's size limit")
	case delivery.LogParked:
		if j.state.Copy.Purpose == delivery.ForDeliveryLimit && j.OrderKey != "" {
			log = log.With("fix", "later messages of its key overtake it; raise the delivery limit, in the adapter too if it has that setting")
		}
		log.WarnContext(ctx, "warifu: message parked", "reason", Reason(j.state.Copy.Reason), "error", j.copyCause())
	case delivery.LogParkedInDoubt:
		log.WarnContext(ctx, "warifu: message parked until its event is resolved")
	case delivery.LogDeadLettered:
		log.ErrorContext(ctx, "warifu: message dead-lettered", "reason", Reason(j.state.Copy.Reason), "error", j.copyCause())
	case delivery.LogPutBack:
		log.WarnContext(ctx, "warifu: dead letter put back to restart its delivery count", "fix", "replay again")
	default:
		j.reportUnfinished(ctx, s == delivery.LogUnrecorded)
	}
}

func (j *job) logPause() {
	if isUnavailable(j.cause) {
		j.log().Warn("warifu: fetching paused until a configured function is available", "error", j.cause)
	} else {
		j.log().Warn("warifu: fetching paused until claims succeed", "error", j.cause)
	}
}
