package consumer

import (
	"cmp"
	"errors"
	"log/slog"

	"github.com/warifu/warifu/sdk/go/internal/identity"
)

// read calls the configured functions on the message. It can be repeated after an [Unavailable] error.
func (j *job) read() (skip bool, reason Reason, err error) {
	if j.place.keyUnknown {
		var key string
		if key, err = callOr(&j.Message, j.log, "OrderKey", j.cfg.OrderKey, j.OrderKey); err == nil {
			j.window.setKey(j, key)
		}
	}
	if err == nil && j.Unreadable == nil {
		skip, err = callOr(&j.Message, j.log, "Skip", j.cfg.Skip, false)
	}
	if skip {
		j.stats.skipped.Add(1)
		return true, "", nil
	}
	j.identity = identity.Identity{}
	reason, unusable := j.identify()
	if err = cmp.Or(err, j.excuse(unusable)); !isUnavailable(err) {
		j.eventID.Store(new(j.identity.ID))
	}
	// Do not park a message whose event ID is uncertain. The parked copy would carry that ID in a
	// header, and later deliveries would trust it.
	j.renewable = !j.DeadLetters && !j.Message.needsRecord && !errors.Is(unusable, errIdentityLost)
	j.restoreSchedule()
	return false, reason, err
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
