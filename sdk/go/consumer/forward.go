package consumer

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/warifu/warifu/internal/backoff"
)

// A job handles one delivery. To park or dead-letter its message, it publishes a copy with extra
// headers, such as the reason and the identity (the original event ID and digests). If the copy is
// too large, it tries fewer headers. A job gives up when the consumer stops or the broker takes the
// message back.

var errDeliveryLimit = errors.New("the message is close to the broker's delivery limit")

// nearLimit reports whether a redelivered message has at most one delivery left before the broker's
// limit. The margin is needed because prefetching can use up a delivery that is never handled.
func nearLimit(count, limit int) bool { return limit > 0 && count > 1 && count >= limit-1 }

func atLimit(count, limit int) bool { return limit > 0 && count >= limit }

func (j *job) deadLetter(ctx, work context.Context, reason Reason, cause error) bool {
	headers := j.copyHeaders(reason, cause)
	if errors.Is(cause, errIdentityLost) {
		headers[HeaderIdentity] = "lost" // unparsable on purpose: with no header, a dead-letter replay would take the copy's ID for the event ID
	}
	if !j.storeDeadLetter(ctx, work, headers) {
		return false
	}
	j.stats.deadLettered.Add(1)
	j.log().ErrorContext(work, "warifu: message dead-lettered", "reason", reason, "error", cause)
	return true
}

// storeDeadLetter retries until the dead-letter destination accepts the copy or the job must give up.
func (j *job) storeDeadLetter(ctx, work context.Context, headers map[string]string) bool {
	for {
		err := j.forward(ctx, work, DeadLetter, shrink(headers))
		if !errors.Is(err, ErrTooLarge) {
			return err == nil
		}
		j.log().ErrorContext(work, "warifu: message is too large to dead-letter", "error", err, "fix", "raise the destination's size limit")
		j.window.yield(j)
		if !j.wait(ctx, retryDelayMax, nil) {
			return false
		}
	}
}

// park moves the message to the parking destination, or dead-letters it if the required headers do
// not fit. It reports whether the broker stored a copy.
func (j *job) park(ctx, work context.Context, reason Reason, cause error) bool {
	err := j.tryPark(ctx, work, reason, cause)
	if errors.Is(err, ErrTooLarge) {
		return j.deadLetter(ctx, work, reason, errors.Join(cause, err))
	}
	return err == nil
}

func (j *job) tryPark(ctx, work context.Context, reason Reason, cause error) error {
	due := time.Now()
	untilSettled := reason == ReasonRestored
	switch {
	case untilSettled:
		if due = due.Add(j.cfg.ParkDelay); j.quarantined() && !j.ran {
			reason = ReasonCrashed
		}
	case reason != ReasonInDoubt:
		if due = due.Add(min(max(j.schedule.next.Sub(due), 0), j.cfg.ParkDelay)); j.quarantined() && !j.ran {
			reason = ReasonCrashed
		}
	case j.Parked && j.Message.Header(HeaderRetryAt) == "":
		// This message was parked before, but its copy was too large to carry HeaderRetryAt, so
		// nothing delayed its retry. Wait here, or it would be parked and retried in a busy loop.
		if !j.wait(ctx, j.cfg.ParkDelay, nil) {
			return context.Canceled
		}
	default:
		due = due.Add(j.cfg.ParkDelay)
	}
	headers := j.copyHeaders(reason, cause)
	headers[HeaderRetryAt] = strconv.FormatInt(due.UnixMilli(), 10)
	err := j.publishSuccessor(ctx, func(l lineage) error {
		// Earlier SDK versions let a producer's own HeaderIdentity through when parking. Append the
		// retry time, so that a reader can compare it with HeaderRetryAt and see that we wrote this
		// one.
		headers[HeaderIdentity] += j.schedule.encode() + l.encode() + dueField + headers[HeaderRetryAt]
		return j.forward(ctx, work, Parking, shrink(headers))
	})
	if err == nil && !j.Parked {
		j.stats.parked.Add(1)
	}
	switch {
	case err != nil, j.Parked && (reason == ReasonInDoubt || untilSettled) && !j.ran, j.Parked && time.Until(j.schedule.next) > 0:
	case reason == ReasonInDoubt:
		j.log().WarnContext(work, "warifu: message parked until its event is resolved")
	default:
		j.log().WarnContext(work, "warifu: message parked", "reason", reason, "error", cause)
	}
	return err
}

func (j *job) copyHeaders(reason Reason, cause error) map[string]string {
	return map[string]string{
		HeaderReason: string(reason), HeaderError: headerText(cause.Error()), HeaderTopic: j.Message.Topic, HeaderIdentity: j.identity.Encode(),
	}
}

// shrink returns the header sets to try, from the full one to none.
func shrink(full map[string]string) []map[string]string {
	brief, reason := maps.Clone(full), maps.Clone(full)
	delete(brief, HeaderError)
	maps.DeleteFunc(reason, func(name, _ string) bool { return name != HeaderReason })
	return []map[string]string{full, brief, reason, {}}
}

// canPark reports whether these headers are enough for a parked copy. Its reader must be able to
// recover the original's identity and topic, and to tell whether the message crashed a worker. A
// retry that lost its schedule would never end, and one without a retry time would not wait.
func (j *job) canPark(headers map[string]string, reason Reason) bool {
	if headers[HeaderIdentity] != "" {
		return true
	}
	newSuspect := reason == ReasonCrashed && !j.quarantined() && !j.schedule.next.IsZero()
	if reason == ReasonHandlerFailed && j.schedule.failures > 0 || reason == ReasonRestored || newSuspect {
		return false
	}
	return j.Message.Topic == j.settings.Topic && j.portable() && (reason != ReasonCrashed || len(headers) > 0)
}

// forward publishes a copy with the first header set that fits, and retries until the broker
// confirms it. It fails if no set fits (ErrTooLarge) or the job must give up.
func (j *job) forward(ctx, work context.Context, to Destination, variants []map[string]string) error {
	if atLimit(j.Count, j.Limit) {
		ctx = work // the broker drops a message that is released now, so keep trying during a shutdown
	}
	for variant, failures := 0, 0; !j.revoked(); {
		err := j.call(work, "forward", func(ctx context.Context) error { return j.Receipt.Forward(ctx, to, variants[variant]) })
		switch {
		case err == nil:
			if variant > 0 && (to == DeadLetter || !j.Parked) {
				j.log().WarnContext(work, "warifu: headers were dropped to fit a copy", "kept", len(variants[variant]))
			}
			return nil
		case errors.Is(err, ErrTooLarge):
			if variant++; variant == len(variants) || to == Parking && !j.canPark(variants[variant], Reason(variants[0][HeaderReason])) {
				return err
			}
		default:
			j.window.yield(j)
			if !j.wait(ctx, backoff.EqualJitter(pauseDelayMin, pauseDelayMax, failures, rand.Float64()), nil) {
				return err
			}
			failures++
		}
	}
	return context.Canceled
}

// untilDue returns the time until retryAt. It is capped at limit, because retryAt comes from
// another machine's clock.
func untilDue(retryAt string, now time.Time, limit time.Duration) time.Duration {
	ms, err := strconv.ParseInt(retryAt, 10, 64)
	if err != nil {
		return 0
	}
	return min(time.UnixMilli(ms).Sub(now), limit)
}

const headerBytesMax = 1 << 10

// headerText makes text valid as a header value on every broker.
func headerText(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), headerBytesMax)], "")
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}
