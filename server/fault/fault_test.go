package fault

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// contract is what a reason guarantees to clients. The table below repeats the
// product's table on purpose: released clients depend on it, so a change must be
// made in both places.
type contract struct {
	code       connect.Code
	mayApply   bool // the caller has to resend with the same attempt ID
	retryAfter time.Duration
}

var contracts = map[warifuv1.Reason]contract{
	warifuv1.Reason_REASON_UNSPECIFIED:        {code: connect.CodeUnimplemented},
	warifuv1.Reason_REASON_INVALID_FIELD:      {code: connect.CodeInvalidArgument},
	warifuv1.Reason_REASON_UNAUTHENTICATED:    {code: connect.CodeUnauthenticated},
	warifuv1.Reason_REASON_PERMISSION_DENIED:  {code: connect.CodePermissionDenied},
	warifuv1.Reason_REASON_UNKNOWN_CONSUMER:   {code: connect.CodeNotFound},
	warifuv1.Reason_REASON_ATTEMPT_ENDED:      {code: connect.CodeFailedPrecondition},
	warifuv1.Reason_REASON_STORE_UNAVAILABLE:  {code: connect.CodeUnavailable, retryAfter: 500 * time.Millisecond},
	warifuv1.Reason_REASON_OUTCOME_UNKNOWN:    {code: connect.CodeUnavailable, mayApply: true, retryAfter: 100 * time.Millisecond},
	warifuv1.Reason_REASON_CLOCK_SUSPECT:      {code: connect.CodeUnavailable, retryAfter: 30 * time.Second},
	warifuv1.Reason_REASON_RESTORED:           {code: connect.CodeUnavailable, retryAfter: 30 * time.Second},
	warifuv1.Reason_REASON_STORE_FULL:         {code: connect.CodeResourceExhausted, retryAfter: 30 * time.Second},
	warifuv1.Reason_REASON_OVERLOADED:         {code: connect.CodeResourceExhausted, retryAfter: 200 * time.Millisecond},
	warifuv1.Reason_REASON_SHUTTING_DOWN:      {code: connect.CodeUnavailable, retryAfter: 200 * time.Millisecond},
	warifuv1.Reason_REASON_DEADLINE_EXCEEDED:  {code: connect.CodeDeadlineExceeded},
	warifuv1.Reason_REASON_INVALID_PAGE_TOKEN: {code: connect.CodeInvalidArgument},
	warifuv1.Reason_REASON_INTERNAL:           {code: connect.CodeInternal, mayApply: true},
	warifuv1.Reason_REASON_CANCELED:           {code: connect.CodeCanceled},
	warifuv1.Reason_REASON_TENANT_SUSPENDED:   {code: connect.CodePermissionDenied},
	warifuv1.Reason_REASON_QUOTA_EXCEEDED:     {code: connect.CodeResourceExhausted, retryAfter: time.Second},
	warifuv1.Reason_REASON_NOT_FOUND:          {code: connect.CodeNotFound},
	warifuv1.Reason_REASON_ALREADY_EXISTS:     {code: connect.CodeAlreadyExists},
	warifuv1.Reason_REASON_CONFLICT:           {code: connect.CodeFailedPrecondition},
	warifuv1.Reason_REASON_PRECONDITION:       {code: connect.CodeFailedPrecondition},
}

func TestEveryReasonKeepsItsCodeAndRetryAdvice(t *testing.T) {
	t.Parallel()
	for number, name := range warifuv1.Reason_name {
		reason := warifuv1.Reason(number)
		want, ok := contracts[reason]
		if !ok {
			t.Errorf("%s is missing from the contracts table", name)
		}
		f := New(reason, "text")
		if got := (contract{f.Code(), !f.NotApplied(), f.RetryAfter()}); got != want {
			t.Errorf("%s is %+v, want %+v", name, got, want)
		}
		if f.Reason != reason || f.Message != "text" || f.Field != "" || f.Limit != "" || f.Unwrap() != nil {
			t.Errorf("New(%s) = %#v, want only the reason and message set", name, f)
		}
	}
	if len(contracts) != len(warifuv1.Reason_name) {
		t.Errorf("the table has %d contracts, want one for each of %d reasons", len(contracts), len(warifuv1.Reason_name))
	}
}

func TestUnknownReasonBehavesAsInternal(t *testing.T) {
	t.Parallel()
	for _, reason := range []warifuv1.Reason{-1, warifuv1.Reason(len(reasonSpecs)), 1 << 30, -1 << 31} {
		f := New(reason, "text")
		if got := (contract{f.Code(), !f.NotApplied(), f.RetryAfter()}); got != contracts[warifuv1.Reason_REASON_INTERNAL] {
			t.Errorf("reason %d = %+v, want the contract of REASON_INTERNAL", reason, got)
		}
	}
}

func TestInvalidNamesTheFieldAndItsLimit(t *testing.T) {
	t.Parallel()
	f := Invalid("event_id", "1-512 bytes")
	if f.Reason != warifuv1.Reason_REASON_INVALID_FIELD || f.Field != "event_id" || f.Limit != "1-512 bytes" ||
		f.Message != "event_id: must be 1-512 bytes" || f.Unwrap() != nil {
		t.Errorf("Invalid = %#v, want INVALID_FIELD with the field and limit, both also in the message", f)
	}
}

// A row lists the fault, the enclosing fields, and the expected field, limit and message.
func TestWithinPrefixesTheFieldPathInACopy(t *testing.T) {
	t.Parallel()
	cause := errors.New("cause")
	for name, c := range map[string]struct {
		fault                 *Fault
		outer                 []string // innermost first
		field, limit, message string
	}{
		"a field":            {Invalid("scheme", "1-64"), []string{"digests[1]"}, "digests[1].scheme", "1-64", "digests[1].scheme: must be 1-64"},
		"a field in a field": {Invalid("scheme", "1-64"), []string{"digests[1]", "items[3]"}, "items[3].digests[1].scheme", "1-64", "items[3].digests[1].scheme: must be 1-64"},
		"another error":      {InvalidBecause("id", "is missing"), []string{"change"}, "change.id", "is missing", "change.id: is missing"},
		"no field":           {New(warifuv1.Reason_REASON_ATTEMPT_ENDED, "it has ended"), []string{"items[3]"}, "", "", "it has ended"},
		"with a cause":       {Invalid("lease", "1 s-24 h").WithCause(cause), []string{"items[0]"}, "items[0].lease", "1 s-24 h", "items[0].lease: must be 1 s-24 h"},
	} {
		before, f := *c.fault, c.fault
		for _, outer := range c.outer {
			f = f.Within(outer)
		}
		if f.Field != c.field || f.Limit != c.limit || f.Message != c.message {
			t.Errorf("%s: field, limit, message = %q, %q, %q, want %q, %q, %q", name, f.Field, f.Limit, f.Message, c.field, c.limit, c.message)
		}
		if f.Reason != before.Reason || !errors.Is(f.Unwrap(), before.Unwrap()) {
			t.Errorf("%s: reason, cause = %v, %v, want both unchanged", name, f.Reason, f.Unwrap())
		}
		if *c.fault != before {
			t.Errorf("%s: Within changed its receiver to %#v", name, c.fault)
		}
	}
}

// Faults are created once and returned to many callers.
func TestWithCauseDoesNotModifyASharedFault(t *testing.T) {
	t.Parallel()
	shared := Invalid("fence", "above 0")
	before := *shared
	first, second := shared.WithCause(errors.New("first")), shared.WithCause(errors.New("second"))
	if first.Error() != "fence: must be above 0: first" || second.Error() != "fence: must be above 0: second" {
		t.Errorf("errors = %q and %q, want each with its own cause", first, second)
	}
	if *shared != before || shared.Unwrap() != nil || shared.Error() != "fence: must be above 0" {
		t.Errorf("the shared fault = %#v, want it unchanged", shared)
	}
}

var errDisk = errors.New("disk on fire")

func TestCauseIsInTheErrorButNotInTheClientMessage(t *testing.T) {
	t.Parallel()
	f := New(warifuv1.Reason_REASON_STORE_UNAVAILABLE, "ask again").WithCause(fmt.Errorf("replace: %w", errDisk))
	if got := f.Error(); got != "ask again: replace: disk on fire" {
		t.Errorf("Error() = %q, want the message followed by the cause", got)
	}
	if !errors.Is(f, errDisk) {
		t.Error("errors.Is does not find the cause")
	}
	wrapped := fmt.Errorf("claim: %w", f)
	var found *Fault
	if !errors.As(wrapped, &found) || found != f {
		t.Errorf("errors.As found %v, want the wrapped fault", found)
	}
	if strings.Contains(f.Message, "disk") {
		t.Errorf("Message = %q, want it without the cause", f.Message)
	}
}

func TestInternalHidesItsCauseAndMayHaveBeenApplied(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{errDisk, nil} {
		f := Internal(cause)
		if f.Reason != warifuv1.Reason_REASON_INTERNAL || f.NotApplied() || !errors.Is(f.Unwrap(), cause) {
			t.Errorf("Internal(%v) = %#v, want REASON_INTERNAL, possibly applied, wrapping the cause", cause, f)
		}
		for _, word := range []string{"same attempt ID", "request ID"} { // the advice to the caller
			if !strings.Contains(f.Message, word) {
				t.Errorf("Message = %q, want it to mention the %s", f.Message, word)
			}
		}
		if strings.Contains(f.Message, "disk") {
			t.Errorf("Message = %q, want it without the cause", f.Message)
		}
	}
}
