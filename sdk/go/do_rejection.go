package warifu

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/warifu/warifu/sdk/go/internal/marks"
)

// rejectionKey is the key in a completion's metadata that holds the name of its RejectionKind. The
// SDKs' own keys start with "warifu-".
const rejectionKey = "warifu-rejection"

const (
	rejectionsMax    = 64
	rejectionNameMax = 64
)

// RejectionKind is an error type that permanently rejects an event. See [Rejection].
type RejectionKind struct {
	name string
	typ  reflect.Type
	// find extracts an error of this kind from a handler's error, ignoring nested Do calls.
	find   func(error) (error, bool)
	decode func([]byte) (error, error)
}

// Rejection marks the error type E as a permanent business failure, for use with
// [WithRejections]. If a handler returns an E, wrapped or not, the event is rejected
// and the error is stored as JSON under name. A nil pointer counts as an ordinary error.
//
// Every caller, including the first, gets an E decoded from that JSON. The returned
// error matches E with errors.As and [ErrRejected] with errors.Is.
//
// The name must be 1-64 bytes. It is stored with the event, so keep it unchanged for
// as long as records are retained, even if you rename the type. E must be a concrete
// type that encoding/json can encode and decode.
func Rejection[E error](name string) RejectionKind {
	return RejectionKind{
		name: name, typ: reflect.TypeFor[E](),
		find: func(err error) (error, bool) {
			e, found := marks.Find[E](err)
			return e, found && !isNil(e)
		},
		decode: func(body []byte) (error, error) {
			var e E
			if err := json.Unmarshal(body, &e); err != nil {
				return nil, err
			}
			if isNil(e) {
				return nil, errors.New("null")
			}
			return e, nil
		},
	}
}

func isNil(err error) bool {
	v := reflect.ValueOf(err)
	return v.Kind() == reflect.Pointer && v.IsNil()
}

// WithRejections lists the handler errors that permanently reject the event in
// [Client.Do] and [DoJSON] and are replayed to duplicates. A stored rejection with an
// unlisted name is returned as a plain [*RejectedError]. [Client.Claim] and
// [Client.Record] ignore this option.
func WithRejections(kinds ...RejectionKind) ClaimOption { return rejections(kinds) }

type rejections []RejectionKind

func (rejections) applyClaim(*claimSettings) {}

func rejectionsOf(opts []ClaimOption) (rejections, *Error) {
	var all rejections
	for _, o := range opts {
		if r, ok := o.(rejections); ok {
			all = append(all, r...)
		}
	}
	names, types := map[string]bool{}, map[reflect.Type]bool{}
	for i := range all {
		k := &all[i]
		if k.typ == nil || k.name == "" || len(k.name) > rejectionNameMax || names[k.name] {
			return nil, badRejections(fmt.Sprintf("Rejection values with distinct names of 1-%d bytes", rejectionNameMax))
		}
		if k.typ.Kind() == reflect.Interface || types[k.typ] || sdkErrorTypes[k.typ] {
			return nil, badRejections("distinct concrete error types defined outside this package")
		}
		names[k.name], types[k.typ] = true, true
	}
	if len(all) > rejectionsMax {
		return nil, badRejections(fmt.Sprintf("at most %d", rejectionsMax))
	}
	for i := range all {
		if err := checkText(opDo, "rejections", all[i].name); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// sdkErrorTypes holds the SDK's own error types. They cannot be rejection kinds, because a handler
// may return one from an SDK call for another event, and that must not reject the handler's event.
var sdkErrorTypes = map[reflect.Type]bool{
	reflect.TypeFor[*Error](): true, reflect.TypeFor[*RejectedError](): true, reflect.TypeFor[*ResultError](): true,
}

func badRejections(limit string) *Error {
	e := notAppliedError(opDo, ErrInvalid)
	e.Field, e.Limit = "rejections", limit
	return e
}

// reject converts an error of a listed kind to [Reject]. An explicit Reject or Retryable wins.
func (r rejections) reject(err error) error {
	if _, ok := marks.Find[*rejection](err); ok {
		return err
	}
	if _, ok := marks.Find[*marks.RetryableError](err); ok {
		return err
	}
	for i := range r {
		if e, ok := r[i].find(err); ok {
			// If encoding fails, the event is still rejected and replays as a plain RejectedError.
			body, _ := encodeJSON(e)
			return Reject(Completion{
				Body: body, ContentType: jsonType, Metadata: map[string]string{rejectionKey: r[i].name},
			})
		}
	}
	return err
}

// replay decodes a stored rejection into its original error type. The ScopedError wrapper hides it
// from an enclosing Do call, so a handler that passes the error on does not reject its own event.
func (r rejections) replay(err error) error {
	rejected, ok := marks.Find[*RejectedError](err)
	if !ok {
		return err
	}
	for i := range r {
		if r[i].name != rejected.Stored.Metadata[rejectionKey] || rejected.Stored.readable() != nil {
			continue
		}
		if e, decodeErr := r[i].decode(rejected.Stored.Body); decodeErr == nil {
			return &marks.ScopedError{Err: &typedRejectionError{rejected, e}}
		}
	}
	return err
}

// typedRejectionError is a RejectedError and the error it was stored from.
type typedRejectionError struct {
	rejected *RejectedError
	typed    error
}

func (e *typedRejectionError) Error() string   { return e.rejected.Error() + ": " + e.typed.Error() }
func (e *typedRejectionError) Unwrap() []error { return []error{e.rejected, e.typed} }

// rejectionsIfAny returns the validated kinds that opts list. It returns early for the common call
// without WithRejections.
func rejectionsIfAny(opts []ClaimOption) (rejections, *Error) {
	for _, o := range opts {
		if _, ok := o.(rejections); ok {
			return rejectionsOf(opts)
		}
	}
	return nil, nil
}

// wrap returns a handler that converts errors of these kinds to [Reject].
func (r rejections) wrap(handler Handler) Handler {
	if len(r) == 0 {
		return handler
	}
	return func(ctx context.Context, g Grant) (Completion, error) {
		done, err := handler(ctx, g)
		if err != nil {
			err = r.reject(err)
		}
		return done, err
	}
}
