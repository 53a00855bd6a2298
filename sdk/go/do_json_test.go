package warifu

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

type receipt struct {
	Left int      `json:"left"`
	Tags []string `json:"tags,omitempty"`
}

func jsonMustNotRun[T any](t *testing.T) func(context.Context, Grant) (T, error) {
	t.Helper()
	return func(context.Context, Grant) (none T, err error) {
		t.Error("the handler ran")
		return none, nil
	}
}

func jsonHandlerReturning[T any](v T, err error) func(context.Context, Grant) (T, error) {
	return func(context.Context, Grant) (T, error) { return v, err }
}

func TestDoJSONReplaysTheValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		want := receipt{Left: 97, Tags: []string{"<a>"}}
		v, r, err := DoJSON(t.Context(), c, event("e"), jsonHandlerReturning(want, nil))
		if err != nil || v.Left != 97 || !r.Applied || !r.Accepted || r.ContentType != "application/json" {
			t.Errorf("first DoJSON = %+v, %+v, %v; want the value, applied and accepted as JSON", v, r, err)
		}
		if got := string(f.record("e").completion.GetResult()); got != `{"left":97,"tags":["\u003ca\u003e"]}` {
			t.Errorf("stored result = %s, want the JSON of the value", got)
		}
		v, r, err = DoJSON(t.Context(), c, event("e"), jsonMustNotRun[receipt](t))
		if err != nil || v.Left != 97 || len(v.Tags) != 1 || v.Tags[0] != "<a>" || !r.Replayed || !r.Accepted {
			t.Errorf("second DoJSON = %+v, %+v, %v; want a replay of the value", v, r, err)
		}
	})
}

// The event is complete, so its message is acknowledged although the result is not a receipt.
func TestUnreadableStoredResultIsAckedWithoutRunningAgain(t *testing.T) {
	t.Parallel()
	stored := func(body, contentType string, omitted warifuv1.ResultOmitted) *warifuv1.Completion {
		return &warifuv1.Completion{
			Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte(body), ContentType: contentType, ResultOmitted: omitted,
		}
	}
	const notOmitted = warifuv1.ResultOmitted_RESULT_OMITTED_UNSPECIFIED
	for name, done := range map[string]*warifuv1.Completion{
		"not JSON":       stored("{", jsonType, notOmitted),
		"another type":   stored(`{"left":1,"tags":"none"}`, jsonType, notOmitted),
		"text":           stored(`{"left":1}`, "text/plain", notOmitted),
		"no type":        stored(`{"left":1}`, "", notOmitted),
		"a bad type":     stored(`{"left":1}`, "application/json; ;", notOmitted),
		"null":           stored("null", jsonType, notOmitted),
		"too large":      stored("", jsonType, warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE),
		"body destroyed": stored("", jsonType, warifuv1.ResultOmitted_RESULT_OMITTED_SHREDDED),
		"empty":          stored("", jsonType, notOmitted),
		"trailing":       stored(`{"left":1} {}`, jsonType, notOmitted),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				if _, err := c.Claim(t.Context(), event("e")); err != nil {
					t.Fatal(err)
				}
				f.editRecord("e", func(r *fakeRecord) { r.state, r.completion = warifuv1.State_STATE_COMPLETED, done })
				v, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[receipt](t))
				lost, ok := errors.AsType[*ResultError](err)
				if !ok || !errors.Is(err, ErrNoResult) || !r.Accepted || !r.Replayed || v.Left != 0 || lost.Stored.Omitted != r.Omitted {
					t.Errorf("DoJSON = %+v, %+v, %v; want a zero value, an accepted replay and a ResultError", v, r, err)
				}
				if DispositionOf(r, err).Kind != ActionAck {
					t.Errorf("action = %v, want an ack", DispositionOf(r, err))
				}
			})
		})
	}
}

type panicking struct{}

func (panicking) MarshalJSON() ([]byte, error) { panic("cannot") }

// The handler has had its effect, so the event must not run again.
func TestUnencodableValueStillCompletesTheEvent(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]any{"a channel": make(chan int), "a panic": panicking{}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				v, r, err := DoJSON(t.Context(), c, event("e"), jsonHandlerReturning(value, nil))
				if !errors.Is(err, ErrNoResult) || !r.Applied || !r.Accepted || v == nil {
					t.Errorf("DoJSON = %v, %+v, %v; want the value, applied and accepted, with ErrNoResult", v, r, err)
				}
				if f.record("e").stateOf() != warifuv1.State_STATE_COMPLETED {
					t.Errorf("the event is %s, want it completed", f.record("e").stateOf())
				}
				again, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[any](t))
				if !errors.Is(err, ErrNoResult) || !r.Replayed || !r.Accepted || again != nil {
					t.Errorf("second DoJSON = %v, %+v, %v; want a replay without a value, with ErrNoResult", again, r, err)
				}
			})
		})
	}
}

func TestOversizedValueIsReturnedButNotStored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		large := strings.Repeat("x", fakeResultMax)
		v, r, err := DoJSON(t.Context(), c, event("e"), jsonHandlerReturning(large, nil))
		if err != nil || v != large || r.Omitted != TooLarge || !r.Accepted {
			t.Errorf("DoJSON = %d bytes, omitted %v, %v; want the whole value, accepted and omitted as too large", len(v), r.Omitted, err)
		}
	})
}

// optional encodes as null when it is not set, like many nullable database types.
type optional struct{ set bool }

func (o optional) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[bool]*int{true: new(int)}[o.set])
}
func (o *optional) UnmarshalJSON(b []byte) error {
	o.set = string(b) != "null"
	return nil
}

func TestDoJSONReplaysNullIntoNullableTypes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := newClientAndFake(t)
		for range 2 {
			if v, r, err := DoJSON(t.Context(), c, event("pointer"), jsonHandlerReturning[*receipt](nil, nil)); v != nil || !r.Accepted || err != nil {
				t.Errorf("pointer: DoJSON = %v, %+v, %v; want nil, accepted", v, r, err)
			}
			if v, r, err := DoJSON(t.Context(), c, event("any"), jsonHandlerReturning[any](nil, nil)); v != nil || !r.Accepted || err != nil {
				t.Errorf("interface: DoJSON = %v, %+v, %v; want nil, accepted", v, r, err)
			}
			if v, r, err := DoJSON(t.Context(), c, event("own"), jsonHandlerReturning(optional{}, nil)); v.set || !r.Accepted || err != nil {
				t.Errorf("custom type: DoJSON = %v, %+v, %v; want it unset and accepted", v, r, err)
			}
		}
	})
}

func TestDoJSONReturnsAValueWithAnErrorOnlyIfTheHandlerSucceeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		v, r, err := DoJSON(t.Context(), c, event("failed"), jsonHandlerReturning(receipt{Left: 1}, errHandler))
		if !errors.Is(err, errHandler) || v.Left != 0 || r.Accepted || r.Applied {
			t.Errorf("failed handler: DoJSON = %+v, %+v, %v; want a zero value and its error", v, r, err)
		}
		v, r, err = DoJSON(t.Context(), c, event("failed"), jsonMustNotRun[receipt](t))
		if !errors.Is(err, ErrInProgress) || v.Left != 0 || r.Accepted {
			t.Errorf("redelivery: DoJSON = %+v, %+v, %v; want a zero value and ErrInProgress", v, r, err)
		}
		v, r, err = DoJSON(t.Context(), c, event("stale"), func(context.Context, Grant) (receipt, error) {
			f.editRecord("stale", func(r *fakeRecord) { r.fence++ })
			return receipt{Left: 2}, nil
		})
		if !errors.Is(err, ErrStale) || v.Left != 2 || !r.Applied || r.Accepted {
			t.Errorf("stale grant: DoJSON = %+v, %+v, %v; want the handler's value and ErrStale", v, r, err)
		}
		_, r, err = DoJSON(t.Context(), c, event("given back"), jsonHandlerReturning(0, Retryable(errHandler)))
		if !IsRetryable(err) || r.Accepted || f.record("given back").stateOf() != warifuv1.State_STATE_RELEASED {
			t.Errorf("retryable error: DoJSON = %+v, %v; want it returned and the event released", r, err)
		}
	})
}

type soldOutError struct {
	Item  string `json:"item"`
	notes string
}

func (e *soldOutError) Error() string { return "sold out: " + e.Item }

type tooManyError struct{ Asked, Most int }

func (tooManyError) Error() string { return "too many" }

// withShopRejections declares two error types as permanent rejections, which are stored and replayed.
var withShopRejections = WithRejections(Rejection[*soldOutError]("sold-out"), Rejection[tooManyError]("too-many"))

func TestDeclaredErrorTypeIsStoredAndReplayedAsARejection(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		err  error
		want error // what errors.As finds, on the first call and on the replay
	}{
		{"a pointer", &soldOutError{Item: "crisps", notes: "not kept"}, &soldOutError{Item: "crisps"}},
		{"wrapped", errors.Join(errHandler, &soldOutError{Item: "nuts"}), &soldOutError{Item: "nuts"}},
		{"a value", tooManyError{Asked: 9, Most: 7}, tooManyError{9, 7}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				for _, replayed := range []bool{false, true} {
					_, r, err := DoJSON(t.Context(), c, event("e"), jsonHandlerReturning(0, tt.err), withShopRejections)
					if !errors.Is(err, ErrRejected) || !r.Accepted || r.Replayed != replayed || r.Outcome != Rejected || errors.Is(err, errHandler) {
						t.Errorf("DoJSON = %+v, %v; want an accepted rejection without the other joined error, replayed = %t", r, err, replayed)
					}
					if refused, ok := errors.AsType[*RejectedError](err); !ok || refused.Stored.Outcome != Rejected {
						t.Errorf("error = %v, want a RejectedError with the stored outcome", err)
					}
					wantTypedRejection(t, err, tt.want)
				}
				if got := f.record("e").completion.GetMetadata(); !maps.Equal(got, map[string]string{rejectionKey: "sold-out"}) &&
					!maps.Equal(got, map[string]string{rejectionKey: "too-many"}) {
					t.Errorf("stored metadata = %v, want only the rejection's name", got)
				}
			})
		})
	}
}

func wantTypedRejection(t *testing.T, err, want error) {
	t.Helper()
	switch want := want.(type) { //nolint:errorlint // want is never wrapped
	case *soldOutError:
		if got, ok := errors.AsType[*soldOutError](err); !ok || *got != *want {
			t.Errorf("%v, want %v", err, want)
		}
	case tooManyError:
		if got, ok := errors.AsType[tooManyError](err); !ok || got != want {
			t.Errorf("%v, want %v", err, want)
		}
	}
	if !strings.Contains(err.Error(), want.Error()) {
		t.Errorf("%q does not contain %q", err, want)
	}
}

// A rejection that the outer handler passes on from an inner call does not reject the outer event.
// An explicit Retryable or Reject takes precedence over a declared error type.
func TestTypedRejectionsBelongToTheirOwnDo(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		outer func(error) error
		state warifuv1.State
	}{
		{"passed on", func(err error) error { return err }, warifuv1.State_STATE_IN_PROGRESS},
		{"wrapped", func(err error) error { return errors.Join(errHandler, err) }, warifuv1.State_STATE_IN_PROGRESS},
		{"outer returns its own", func(error) error { return &soldOutError{Item: "outer"} }, warifuv1.State_STATE_COMPLETED},
		{"marked retryable", func(error) error { return Retryable(&soldOutError{}) }, warifuv1.State_STATE_RELEASED},
		{"rejected without a type", func(error) error { return Reject(Completion{}) }, warifuv1.State_STATE_COMPLETED},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				for range 2 { // rejected now, then replayed
					_, _, _ = DoJSON(t.Context(), c, event("inner"), jsonHandlerReturning(0, error(&soldOutError{Item: "inner"})), withShopRejections)
				}
				_, r, err := DoJSON(t.Context(), c, event("outer"), func(ctx context.Context, _ Grant) (int, error) {
					_, _, err := DoJSON(ctx, c, event("inner"), jsonMustNotRun[int](t), withShopRejections)
					wantTypedRejection(t, err, &soldOutError{Item: "inner"})
					return 0, tt.outer(err)
				}, withShopRejections)
				if got := f.record("outer").stateOf(); got != tt.state || r.Accepted != (tt.state == warifuv1.State_STATE_COMPLETED) {
					t.Errorf("the outer event is %s with error %v, want %s and accepted only if completed", got, err, tt.state)
				}
				if found, ok := errors.AsType[*soldOutError](err); ok && tt.name == "rejected without a type" {
					t.Errorf("the error contains the typed rejection %v, want none", found)
				}
			})
		})
	}
}

func TestUndecodableRejectionIsReplayedAsAnUntypedOne(t *testing.T) {
	t.Parallel()
	named := func(name, body string) Completion {
		return Completion{Outcome: Rejected, Body: []byte(body), ContentType: jsonType, Metadata: map[string]string{rejectionKey: name}}
	}
	for name, done := range map[string]Completion{
		"unknown name": named("gone", `{"item":"x"}`),
		"no JSON":      named("sold-out", `{`),
		"null":         named("sold-out", `null`),
		"no body":      named("sold-out", ""),
		"no type":      {Outcome: Rejected, Body: []byte(`{"item":"x"}`), Metadata: map[string]string{rejectionKey: "sold-out"}},
		"no name":      {Outcome: Rejected, Body: []byte(`{"item":"x"}`), ContentType: jsonType},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, _ := newClientAndFake(t)
				if _, err := c.Record(t.Context(), event("e"), done); err != nil {
					t.Fatal(err)
				}
				_, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[int](t), withShopRejections)
				refused, plain := errors.AsType[*RejectedError](err)
				_, typed := errors.AsType[*soldOutError](err)
				if !plain || typed || !r.Accepted || string(refused.Stored.Body) != string(done.Body) {
					t.Errorf("DoJSON = %+v, %v; want only a RejectedError with the stored body, accepted", r, err)
				}
			})
		})
	}
}

// A typed nil pointer returned as an error is a bug in the handler, so it must not be permanent.
func TestNilPointerRejectsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		_, r, err := DoJSON(t.Context(), c, event("e"), jsonHandlerReturning[int](0, (*silentError)(nil)), WithRejections(Rejection[*silentError]("silent")))
		if err == nil || errors.Is(err, ErrRejected) || r.Accepted || f.record("e").stateOf() != warifuv1.State_STATE_IN_PROGRESS {
			t.Errorf("DoJSON = %+v, %v; want a plain error and the event still in progress", r, err)
		}
	})
}

type silentError struct{}

func (*silentError) Error() string { return "silent" }

type unencodableError struct{ C chan int }

func (unencodableError) Error() string { return "unencodableError" }

func TestUnencodableRejectionStillCompletesTheEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		_, r, err := DoJSON(t.Context(), c, event("e"), jsonHandlerReturning(0, error(unencodableError{make(chan int)})), WithRejections(Rejection[unencodableError]("u")))
		if !errors.Is(err, ErrRejected) || !r.Accepted || f.record("e").stateOf() != warifuv1.State_STATE_COMPLETED {
			t.Errorf("DoJSON = %+v, %v; want an accepted rejection and the event completed", r, err)
		}
	})
}

func TestInvalidRejectionDeclarationsFailBeforeTheClaim(t *testing.T) {
	t.Parallel()
	many := make([]RejectionKind, 0, rejectionsMax+1)
	many = append(many, Rejection[*soldOutError]("a"), Rejection[tooManyError]("a"))
	for name, kinds := range map[string][]RejectionKind{
		"no name":           {Rejection[*soldOutError]("")},
		"long":              {Rejection[*soldOutError](strings.Repeat("n", rejectionNameMax+1))},
		"not UTF-8":         {Rejection[*soldOutError]("\xff")},
		"a name twice":      many,
		"a type twice":      {Rejection[*soldOutError]("a"), Rejection[*soldOutError]("b")},
		"an interface":      {Rejection[error]("a")},
		"a type of the SDK": {Rejection[*RejectedError]("a")},
		"zero":              {{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, f := newClientAndFake(t)
			_, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[int](t), WithRejections(kinds...))
			if !errors.Is(err, ErrInvalid) || errors.Is(err, ErrOutcomeUnknown) || r.Accepted || f.record("e") != nil {
				t.Errorf("DoJSON = %+v, %v; want ErrInvalid and no claim", r, err)
			}
		})
	}
}
