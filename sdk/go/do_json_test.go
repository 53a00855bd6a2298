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

func gives[T any](v T, err error) func(context.Context, Grant) (T, error) {
	return func(context.Context, Grant) (T, error) { return v, err }
}

func TestDoJSONReplaysTheValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		want := receipt{Left: 97, Tags: []string{"<a>"}}
		v, r, err := DoJSON(t.Context(), c, event("e"), gives(want, nil))
		if err != nil || v.Left != 97 || !r.Applied || !r.Accepted || r.ContentType != "application/json" {
			t.Errorf("%+v, %+v, %v", v, r, err)
		}
		if got := string(f.record("e").done.GetResult()); got != `{"left":97,"tags":["\u003ca\u003e"]}` {
			t.Errorf("stored %s", got)
		}
		v, r, err = DoJSON(t.Context(), c, event("e"), jsonMustNotRun[receipt](t))
		if err != nil || v.Left != 97 || len(v.Tags) != 1 || v.Tags[0] != "<a>" || !r.Replayed || !r.Accepted {
			t.Errorf("replayed: %+v, %+v, %v", v, r, err)
		}
	})
}

// Whatever is wrong with what is stored, the event is done and does not run again.
func TestDoJSONOfAResultThatCannotBeRead(t *testing.T) {
	t.Parallel()
	stored := func(body, contentType string, omitted warifuv1.ResultOmitted) *warifuv1.Completion {
		return &warifuv1.Completion{
			Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte(body), ContentType: contentType, ResultOmitted: omitted,
		}
	}
	const whole = warifuv1.ResultOmitted_RESULT_OMITTED_UNSPECIFIED
	for name, done := range map[string]*warifuv1.Completion{
		"not JSON":     stored("{", jsonType, whole),
		"another type": stored(`{"left":1,"tags":"none"}`, jsonType, whole),
		"text":         stored(`{"left":1}`, "text/plain", whole),
		"no type":      stored(`{"left":1}`, "", whole),
		"a bad type":   stored(`{"left":1}`, "application/json; ;", whole),
		"null":         stored("null", jsonType, whole),
		"too large":    stored("", jsonType, warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE),
		"shredded":     stored("", jsonType, warifuv1.ResultOmitted_RESULT_OMITTED_SHREDDED),
		"empty":        stored("", jsonType, whole),
		"trailing":     stored(`{"left":1} {}`, jsonType, whole),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t)
				if _, err := c.Claim(t.Context(), event("e")); err != nil {
					t.Fatal(err)
				}
				rec := f.record("e")
				rec.state, rec.done = warifuv1.State_STATE_COMPLETED, done
				v, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[receipt](t))
				lost, ok := errors.AsType[*ResultError](err)
				if !ok || !errors.Is(err, ErrNoResult) || !r.Accepted || !r.Replayed || v.Left != 0 || lost.Stored.Omitted != r.Omitted {
					t.Errorf("%+v, %+v, %v", v, r, err)
				}
				if DispositionOf(r, err).Kind != ActionAck {
					t.Errorf("%v", DispositionOf(r, err))
				}
			})
		})
	}
}

type panicking struct{}

func (panicking) MarshalJSON() ([]byte, error) { panic("cannot") }

// The effect has happened: an event whose result cannot be written is completed.
func TestDoJSONOfAValueThatCannotBeEncoded(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]any{"a channel": make(chan int), "a panic": panicking{}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t)
				v, r, err := DoJSON(t.Context(), c, event("e"), gives(value, nil))
				if !errors.Is(err, ErrNoResult) || !r.Applied || !r.Accepted || v == nil {
					t.Errorf("%v, %+v, %v", v, r, err)
				}
				if f.record("e").stateOf() != warifuv1.State_STATE_COMPLETED {
					t.Errorf("the event is %s", f.record("e").stateOf())
				}
				again, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[any](t))
				if !errors.Is(err, ErrNoResult) || !r.Replayed || !r.Accepted || again != nil {
					t.Errorf("replayed: %v, %+v, %v", again, r, err)
				}
			})
		})
	}
}

func TestDoJSONOverTheLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := setup(t)
		large := strings.Repeat("x", fakeResultMax)
		v, r, err := DoJSON(t.Context(), c, event("e"), gives(large, nil))
		if err != nil || v != large || r.Omitted != TooLarge || !r.Accepted {
			t.Errorf("%d bytes, %v, %v", len(v), r.Omitted, err)
		}
	})
}

// optional is null where it is not set, as many types of databases are.
type optional struct{ set bool }

func (o optional) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[bool]*int{true: new(int)}[o.set])
}
func (o *optional) UnmarshalJSON(b []byte) error {
	o.set = string(b) != "null"
	return nil
}

// What is written as null comes back, whatever type can be that.
func TestDoJSONOfNull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := setup(t)
		for range 2 {
			if v, r, err := DoJSON(t.Context(), c, event("pointer"), gives[*receipt](nil, nil)); v != nil || !r.Accepted || err != nil {
				t.Errorf("%v, %+v, %v", v, r, err)
			}
			if v, r, err := DoJSON(t.Context(), c, event("any"), gives[any](nil, nil)); v != nil || !r.Accepted || err != nil {
				t.Errorf("%v, %+v, %v", v, r, err)
			}
			if v, r, err := DoJSON(t.Context(), c, event("own"), gives(optional{}, nil)); v.set || !r.Accepted || err != nil {
				t.Errorf("%v, %+v, %v", v, r, err)
			}
		}
	})
}

// The value is the handler's where it ran to its end, and zero elsewhere.
func TestDoJSONsValueBesideAnError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		v, r, err := DoJSON(t.Context(), c, event("failed"), gives(receipt{Left: 1}, errHandler))
		if !errors.Is(err, errHandler) || v.Left != 0 || r.Accepted || r.Applied {
			t.Errorf("failed: %+v, %+v, %v", v, r, err)
		}
		v, r, err = DoJSON(t.Context(), c, event("failed"), jsonMustNotRun[receipt](t))
		if !errors.Is(err, ErrInProgress) || v.Left != 0 || r.Accepted {
			t.Errorf("again: %+v, %+v, %v", v, r, err)
		}
		v, r, err = DoJSON(t.Context(), c, event("stale"), func(context.Context, Grant) (receipt, error) {
			f.record("stale").fence++
			return receipt{Left: 2}, nil
		})
		if !errors.Is(err, ErrStale) || v.Left != 2 || !r.Applied || r.Accepted {
			t.Errorf("stale: %+v, %+v, %v", v, r, err)
		}
		_, r, err = DoJSON(t.Context(), c, event("given back"), gives(0, Retryable(errHandler)))
		if !IsRetryable(err) || r.Accepted || f.record("given back").stateOf() != warifuv1.State_STATE_RELEASED {
			t.Errorf("retryable: %+v, %v", r, err)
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

var shop = WithRejections(Rejection[*soldOutError]("sold-out"), Rejection[tooManyError]("too-many"))

func TestTypedRejections(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		err  error
		want error // what errors.As finds, the first time and again
	}{
		{"a pointer", &soldOutError{Item: "crisps", notes: "not kept"}, &soldOutError{Item: "crisps"}},
		{"wrapped", errors.Join(errHandler, &soldOutError{Item: "nuts"}), &soldOutError{Item: "nuts"}},
		{"a value", tooManyError{Asked: 9, Most: 7}, tooManyError{9, 7}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t)
				for _, replayed := range []bool{false, true} {
					_, r, err := DoJSON(t.Context(), c, event("e"), gives(0, tt.err), shop)
					if !errors.Is(err, ErrRejected) || !r.Accepted || r.Replayed != replayed || r.Outcome != Rejected || errors.Is(err, errHandler) {
						t.Errorf("%+v, %v", r, err)
					}
					if refused, ok := errors.AsType[*RejectedError](err); !ok || refused.Stored.Outcome != Rejected {
						t.Errorf("%v", err)
					}
					sameRejection(t, err, tt.want)
				}
				if got := f.record("e").done.GetMetadata(); !maps.Equal(got, map[string]string{rejectionKey: "sold-out"}) &&
					!maps.Equal(got, map[string]string{rejectionKey: "too-many"}) {
					t.Errorf("metadata %v", got)
				}
			})
		})
	}
}

func sameRejection(t *testing.T, err, want error) {
	t.Helper()
	switch want := want.(type) { //nolint:errorlint // the case's own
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
		t.Errorf("%q does not say %q", err, want)
	}
}

// A typed rejection that came out of another Do rejects that event only; and what
// the handler says itself goes before what it met.
func TestTypedRejectionsBelongToTheirOwnDo(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		outer func(error) error
		state warifuv1.State
	}{
		{"passed on", func(err error) error { return err }, warifuv1.State_STATE_IN_PROGRESS},
		{"wrapped", func(err error) error { return errors.Join(errHandler, err) }, warifuv1.State_STATE_IN_PROGRESS},
		{"own words", func(error) error { return &soldOutError{Item: "outer"} }, warifuv1.State_STATE_COMPLETED},
		{"given back", func(error) error { return Retryable(&soldOutError{}) }, warifuv1.State_STATE_RELEASED},
		{"rejected without a type", func(error) error { return Reject(Completion{}) }, warifuv1.State_STATE_COMPLETED},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := setup(t)
				for range 2 { // rejected now, then replayed
					_, _, _ = DoJSON(t.Context(), c, event("inner"), gives(0, error(&soldOutError{Item: "inner"})), shop)
				}
				_, r, err := DoJSON(t.Context(), c, event("outer"), func(ctx context.Context, _ Grant) (int, error) {
					_, _, err := DoJSON(ctx, c, event("inner"), jsonMustNotRun[int](t), shop)
					sameRejection(t, err, &soldOutError{Item: "inner"})
					return 0, tt.outer(err)
				}, shop)
				if got := f.record("outer").stateOf(); got != tt.state || r.Accepted != (tt.state == warifuv1.State_STATE_COMPLETED) {
					t.Errorf("the outer event is %s: %v", got, err)
				}
				if found, ok := errors.AsType[*soldOutError](err); ok && tt.name == "rejected without a type" {
					t.Errorf("%v", found)
				}
			})
		})
	}
}

// What cannot be given back as it was stays a rejection.
func TestRejectionsThatCannotBeRead(t *testing.T) {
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
				c, _ := setup(t)
				if _, err := c.Record(t.Context(), event("e"), done); err != nil {
					t.Fatal(err)
				}
				_, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[int](t), shop)
				refused, plain := errors.AsType[*RejectedError](err)
				_, typed := errors.AsType[*soldOutError](err)
				if !plain || typed || !r.Accepted || string(refused.Stored.Body) != string(done.Body) {
					t.Errorf("%+v, %v", r, err)
				}
			})
		})
	}
}

// A nil pointer in an error is a slip of the handler's, and refuses nothing for good.
func TestNilPointerRejectsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		_, r, err := DoJSON(t.Context(), c, event("e"), gives[int](0, (*silentError)(nil)), WithRejections(Rejection[*silentError]("silent")))
		if err == nil || errors.Is(err, ErrRejected) || r.Accepted || f.record("e").stateOf() != warifuv1.State_STATE_IN_PROGRESS {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

type silentError struct{}

func (*silentError) Error() string { return "silent" }

type unencodableError struct{ C chan int }

func (unencodableError) Error() string { return "unencodableError" }

// A final refusal is final even when it cannot be written.
func TestRejectionThatCannotBeEncoded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		_, r, err := DoJSON(t.Context(), c, event("e"), gives(0, error(unencodableError{make(chan int)})), WithRejections(Rejection[unencodableError]("u")))
		if !errors.Is(err, ErrRejected) || !r.Accepted || f.record("e").stateOf() != warifuv1.State_STATE_COMPLETED {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

func TestRejectionsAreChecked(t *testing.T) {
	t.Parallel()
	many := make([]RejectionKind, 0, rejectionsMax+1)
	many = append(many, Rejection[*soldOutError]("a"), Rejection[tooManyError]("a"))
	for name, kinds := range map[string][]RejectionKind{
		"no name":        {Rejection[*soldOutError]("")},
		"long":           {Rejection[*soldOutError](strings.Repeat("n", rejectionNameMax+1))},
		"not UTF-8":      {Rejection[*soldOutError]("\xff")},
		"a name twice":   many,
		"a type twice":   {Rejection[*soldOutError]("a"), Rejection[*soldOutError]("b")},
		"an interface":   {Rejection[error]("a")},
		"a type of ours": {Rejection[*RejectedError]("a")},
		"zero":           {{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, f := setup(t)
			_, r, err := DoJSON(t.Context(), c, event("e"), jsonMustNotRun[int](t), WithRejections(kinds...))
			if !errors.Is(err, ErrInvalid) || errors.Is(err, ErrOutcomeUnknown) || r.Accepted || f.record("e") != nil {
				t.Errorf("%+v, %v", r, err)
			}
		})
	}
}
