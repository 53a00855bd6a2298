package warifu

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
)

const jsonType = "application/json"

// unencodableKey is the metadata key that flags a result that could not be encoded as JSON.
const unencodableKey = "warifu-unencodable"

// ErrNoResult matches a [*ResultError]. The event is completed and must not be
// processed again, but its result is not available. Ack the message if Result.Accepted is
// true. [Step] returns it too, for the result of one step.
var ErrNoResult = errors.New("the event is completed, but its result is not available")

// ResultError is returned by [DoJSON] when a completed event has no usable JSON
// value. Result.Accepted is true.
type ResultError struct {
	// Stored is the stored completion. If its body is missing, Omitted gives the reason.
	Stored Stored
	// Step is set if the result is that of a [Step]. The event is then not completed.
	Step string

	cause error
}

// Error describes the cause. It does not include the stored body.
func (e *ResultError) Error() string {
	if e.Step != "" {
		return fmt.Sprintf("warifu: step %q has finished, but its result is not available: %v", e.Step, e.cause)
	}
	return "warifu: " + ErrNoResult.Error() + ": " + e.cause.Error()
}

// Unwrap returns ErrNoResult and the cause.
func (e *ResultError) Unwrap() []error { return []error{ErrNoResult, e.cause} }

// DoJSON is like [Client.Do] for a handler that returns a value. It stores the value
// as JSON and decodes it for duplicates. [WithRejections] does the same for errors.
//
// If Result.Applied is set, DoJSON returns the handler's value, even with an error.
// If Result.Replayed is set, it returns the stored value. Otherwise the value is zero.
//
// In addition to the errors of Do, DoJSON returns [ErrNoResult], as a [*ResultError],
// in two cases:
//
//   - The event was already completed, and its stored body was omitted or does not
//     decode into T. The handler did not run and must not run.
//   - The handler ran (Applied), but its value cannot be encoded. The event is
//     completed without a body, because its side effects have happened.
//
// If the JSON exceeds the consumer's size limit, the call that ran the handler still
// returns the value. Duplicates get ErrNoResult with [TooLarge].
func DoJSON[T any](ctx context.Context, c *Client, e Event, fn func(context.Context, Grant) (T, error), opts ...ClaimOption) (T, Result, error) {
	var value T
	var unencodable error
	result, err := c.Do(ctx, e, func(ctx context.Context, g Grant) (Completion, error) {
		var err error
		if value, err = fn(ctx, g); err != nil {
			return Completion{}, err
		}
		done := Completion{ContentType: jsonType}
		if done.Body, unencodable = encodeJSON(value); unencodable != nil {
			done.Metadata = map[string]string{unencodableKey: "true"}
		}
		return done, nil
	}, opts...)
	switch {
	case err != nil:
	case unencodable != nil && c.observer != nil:
		c.observer.tally.note(problemUnusable, e.Consumer, unencodable)
	case unencodable != nil:
		err = noResult(&result.Stored, unencodable)
	case result.Replayed:
		err = result.decode(&value)
	}
	if !result.Applied && (!result.Replayed || err != nil) {
		var none T
		value = none
	}
	return value, result, err
}

func noResult(s *Stored, cause error) error {
	return scopeError[error](&ResultError{Stored: *s, cause: cause}, false)
}

// encodeJSON turns a panic in a MarshalJSON method into an error. The side effect has already
// happened, so the event must still be completed.
func encodeJSON(v any) (body []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			body, err = nil, fmt.Errorf("encoding panicked: %v", p)
		}
	}()
	return json.Marshal(v)
}

func (s *Stored) decode(into any) error {
	err := s.readable()
	if err == nil {
		err = json.Unmarshal(s.Body, into)
	}
	if err == nil && isNull(s.Body) { // Unmarshal silently ignores null for non-nullable types
		if encoded, _ := encodeJSON(into); !isNull(encoded) {
			err = errors.New("the stored value is null, but the result type is not nullable")
		}
	}
	if err != nil {
		return noResult(s, err)
	}
	return nil
}

func isNull(body []byte) bool { return string(bytes.TrimSpace(body)) == "null" }

func (s *Stored) readable() error {
	kind, _, err := mime.ParseMediaType(s.ContentType)
	switch {
	case s.Omitted != NotOmitted:
		return errors.New("the body was omitted: " + s.Omitted.String())
	case s.Metadata[unencodableKey] != "":
		return errors.New("the original value could not be encoded as JSON")
	case err != nil || kind != jsonType:
		return fmt.Errorf("the stored content type is %.64q, not %s", s.ContentType, jsonType)
	}
	return nil
}
