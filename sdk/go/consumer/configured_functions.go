package consumer

import (
	"cmp"
	"errors"
	"log/slog"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/identity"
)

// read calls the configured functions on the message. It can be repeated after an [Unavailable] error.
func (j *job) read(in *delivery.Input) {
	skip, outage := j.readKeyAndSkip()
	if skip {
		j.stats.skipped.Add(1)
		in.Kind = delivery.Skipped
		return
	}
	j.identity = identity.Identity{}
	reason, unusable := j.identify()
	err := cmp.Or(outage, j.excuse(unusable), j.refuseOrderKey())
	switch {
	case err == nil:
		in.Kind = delivery.Identified
		j.warnIfRenamed()
	case isUnavailable(err):
		in.Kind, in.Delay = delivery.Unavailable, retryAfter(err)
	case errors.Is(err, ErrConfig):
		in.Kind = delivery.Misconfigured
	case reason == ReasonNoID:
		in.Kind = delivery.NoID
	default:
		in.Kind = delivery.Invalid
	}
	if in.Kind != delivery.Unavailable {
		j.eventID.Store(new(j.identity.ID))
	}
	j.setCause(in, err)
	j.reuse, j.lineage = reuseOf(&j.identity), j.readLineage()
	j.readCompletion()
	if j.Parked {
		j.unreported = decodeReport(j.parkedHeader(), new(j.parkedSchedule()))
	}
	// A parked copy would carry an uncertain event ID in a header, and later deliveries would trust it.
	in.Copyable = !j.DeadLetters && !j.Message.needsRecord && !errors.Is(unusable, errIdentityLost)
	in.Ordered, in.Schedule = j.OrderKey != "", j.earlierSchedule()
}

func (j *job) readKeyAndSkip() (skip bool, outage error) {
	if j.place.keyUnknown {
		key, err := callOr(&j.Message, j.log, "OrderKey", j.cfg.OrderKey, j.OrderKey)
		if err != nil {
			return false, err
		}
		j.window.setKey(j, key)
	}
	if j.Unreadable == nil {
		skip, outage = callOr(&j.Message, j.log, "Skip", j.cfg.Skip, false)
	}
	return skip, outage
}

// callOr calls an optional function of the configuration. It returns fallback after a panic, so that
// the message is handled normally. If the panic reports an outage, it also returns that error.
func callOr[T any](m *Message, log func() *slog.Logger, setting string, fn func(*Message) T, fallback T) (result T, outage error) {
	if result = fallback; fn == nil {
		return result, nil
	}
	defer func() {
		p := recover()
		if err, _ := p.(error); isUnavailable(err) {
			outage = err
		} else if p != nil {
			log().Warn("warifu: a configured function failed, and its default applies", "setting", setting, "error", p)
		}
	}()
	return fn(m), nil
}
