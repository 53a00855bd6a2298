package warifu

import (
	"context"
	"crypto/sha256"
	"reflect"
	"strings"
	"uuid"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// StepOption configures one call of [Step].
type StepOption interface{ applyStep(*stepSettings) }

type stepSettings struct{ held bool }

type holdOption struct{}

func (holdOption) applyStep(s *stepSettings) { s.held = true }

// Hold makes a step save its start before it runs. If its outcome then stays unknown, because it
// returns an unmarked error or its worker dies, the event is in doubt even under REGRANT. The step
// runs again only if a lookup (see [WithStepRecovery]) or an operator finds that it had no effect.
//
// In an unprotected run, a held step does not run, and returns [ErrUnavailable].
func Hold() StepOption { return holdOption{} }

// Step runs one of a handler's effects, and saves its result as JSON. If the step has finished in an
// earlier attempt at the event, Step returns the saved result and does not call fn. Every attempt, including
// the first, gets the value after a JSON round trip, so unexported fields are zero.
//
// ctx must derive from the context of a handler of [Client.Do]. A step is found by its name, of
// 1-128 bytes, which is stored unencrypted. A handler can use each name once per attempt, and an
// event can have 100. Steps may run concurrently. Code outside steps runs in every attempt, so it
// should have no effect.
//
// fn's error is returned as it is, and has its usual meaning if the handler returns it. [Retryable]
// and a rejection say that the step's outcome is known. After any other error it is unknown, and
// Do then ignores a Retryable of the handler.
//
// Step's own errors are:
//
//   - [ErrInvalid]: there is no grant, or the name is invalid or used. fn has not run.
//   - [ErrNoResult]: the step has finished, but its result cannot be encoded, does not fit T, or was not
//     kept. An event's step results share the consumer's result limit.
//   - The context's cause, or a failed call. If fn has succeeded, Step returns its value too, and the
//     client goes on resending the result. The error is [Retryable] unless the server has refused the
//     result, because the client releases the grant only after it.
func Step[T any](ctx context.Context, name string, fn func(context.Context) (T, error), opts ...StepOption) (T, error) {
	var value T
	var s stepSettings
	for _, o := range opts {
		o.applyStep(&s)
	}
	run := stepRunOf(ctx)
	if run == nil {
		return value, invalidStep("context", "that of a handler of Client.Do")
	}
	var unencodable error
	stored := Stored{ContentType: jsonType}
	earlier, err := run.step(ctx, name, s, func(ctx context.Context) (report progress.Step, err error) {
		if value, err = fn(ctx); err == nil {
			stored.Body, unencodable = encodeJSON(value)
			report = finishedWith(name, stored.Body, unencodable)
		}
		return report, err
	})
	switch {
	case err != nil || run.grant.Observed:
		return value, err
	case unencodable != nil:
		return value, noStepResult(name, &Stored{Omitted: TooLarge}, unencodable)
	case reflect.TypeFor[T]().Size() == 0: // such a type needs no result
		return value, nil
	case earlier != nil:
		stored.Body, stored.Omitted = earlier.Result, Omission(earlier.Omitted)
	}
	return stepValue[T](name, &stored)
}

func invalidStep(field, limit string) *Error {
	err := notAppliedError(opStep, ErrInvalid)
	err.Field, err.Limit = field, limit
	return err
}

// StepKey returns a UUID for the running step, which is the same in every attempt and in every SDK. Pass it to a
// provider as the idempotency key. ctx must be that of a step's function, or StepKey returns "".
//
// The key depends only on the consumer, the event ID and the step's name.
func StepKey(ctx context.Context) string {
	if s, ok := ctx.Value(stepContextKey{}).(*stepContext); ok && s.run == stepRunOf(ctx) {
		return stepKey(s.run.recordConsumer, s.run.grant.EventID, s.name)
	}
	return ""
}

// stepKey is defined in sdk/vectors/README.md.
func stepKey(consumer, eventID, name string) string {
	sum := sha256.Sum256([]byte(strings.Join([]string{"warifu-step-1", consumer, eventID, name}, "\x00")))
	key := uuid.UUID(sum[:16])
	key[6], key[8] = key[6]&0x0f|0x80, key[8]&0x3f|0x80 // version 8 of RFC 9562
	return key.String()
}

type stepContextKey struct{}

// stepContext is the context of a step's function.
type stepContext struct {
	context.Context //nolint:containedctx // it is a context itself
	run             *stepRun
	name            string
}

// Value implements context.Context.
func (s *stepContext) Value(key any) any {
	if key == (stepContextKey{}) {
		return s
	}
	return s.Context.Value(key)
}
