package warifu

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"unsafe"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func TestMismatchedOrIncompleteClaimReplyIsRejected(t *testing.T) {
	t.Parallel()
	other := "another"
	claim := func(edit func(*warifuv1.ClaimResponse)) func(proto.Message) {
		return func(m proto.Message) {
			switch m := m.(type) {
			case *warifuv1.BatchClaimResponse:
				// The background resend of an earlier claim can share the batch.
				for _, result := range m.GetResults() {
					edit(result.GetClaim())
				}
			case *warifuv1.ClaimResponse:
				edit(m)
			}
		}
	}
	// Each row names the part of the reply that is wrong.
	for name, edit := range map[string]func(proto.Message){
		"consumer":      claim(func(r *warifuv1.ClaimResponse) { r.Consumer = other }),
		"event":         claim(func(r *warifuv1.ClaimResponse) { r.EventId = other }),
		"version":       claim(func(r *warifuv1.ClaimResponse) { r.ProtocolVersion = 2 }),
		"no version":    claim(func(r *warifuv1.ClaimResponse) { r.ProtocolVersion = 0 }),
		"accepted":      claim(func(r *warifuv1.ClaimResponse) { r.Accepted = nil }),
		"no decision":   claim(func(r *warifuv1.ClaimResponse) { r.Decision = 0 }),
		"new decision":  claim(func(r *warifuv1.ClaimResponse) { r.Decision = 99 }),
		"no grant":      claim(func(r *warifuv1.ClaimResponse) { r.Grant = nil }),
		"no fence":      claim(func(r *warifuv1.ClaimResponse) { r.Grant.Fence = 0 }),
		"other attempt": claim(func(r *warifuv1.ClaimResponse) { r.Grant.AttemptId = other }),
		"recorded":      claim(func(r *warifuv1.ClaimResponse) { r.Grant.Recorded = !r.GetGrant().GetRecorded() }),
		"no result":     claim(func(r *warifuv1.ClaimResponse) { r.Decision = warifuv1.Decision_DECISION_DUPLICATE }),
		"empty":         claim(func(r *warifuv1.ClaimResponse) { proto.Reset(r) }),
		"deferral without a gate": claim(func(r *warifuv1.ClaimResponse) {
			r.Decision, r.Progress = warifuv1.Decision_DECISION_DEFERRED, &warifuv1.Progress{}
		}),
		"unknown outcome": claim(func(r *warifuv1.ClaimResponse) {
			r.Decision, r.Result = warifuv1.Decision_DECISION_DUPLICATE, &warifuv1.StoredResult{Outcome: 9}
		}),
	} {
		t.Run("claim/"+name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				f.editReply = edit
				wantErrReply(t, "batched", errOf(c.Claim(t.Context(), event("e"))))
				wantErrReply(t, "alone", errOf(c.Claim(t.Context(), event("f"), WithWait(1))))
				wantErrReply(t, "record", errOf(c.Record(t.Context(), event("g"), Completion{})))
			})
		})
	}
}

func wantErrReply(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, ErrReply) || !errors.Is(err, ErrOutcomeUnknown) || errors.Is(err, ErrUnavailable) {
		t.Errorf("%s = %v, want ErrReply with an unknown outcome, and not ErrUnavailable", what, err)
	}
}

func TestMalformedSaveReplyIsRejected(t *testing.T) {
	t.Parallel()
	read := func(edit func(*warifuv1.SaveResponse, *warifuv1.SaveAnswer)) error {
		answer := &warifuv1.SaveAnswer{Status: warifuv1.Status_STATUS_OK, Consumer: "c", EventId: "e"}
		results := []*warifuv1.SaveResult{{Result: &warifuv1.SaveResult_Save{Save: answer}}}
		reply := &warifuv1.SaveResponse{ProtocolVersion: protocolVersion, Results: results}
		edit(reply, answer)
		return readSave(&Grant{Consumer: "c", EventID: "e"}, reply).orNil()
	}
	if err := read(func(*warifuv1.SaveResponse, *warifuv1.SaveAnswer) {}); err != nil {
		t.Fatalf("a valid reply = %v", err)
	}
	for name, edit := range map[string]func(*warifuv1.SaveResponse, *warifuv1.SaveAnswer){
		"version":   func(r *warifuv1.SaveResponse, _ *warifuv1.SaveAnswer) { r.ProtocolVersion++ },
		"no result": func(r *warifuv1.SaveResponse, _ *warifuv1.SaveAnswer) { r.Results = nil },
		"consumer":  func(_ *warifuv1.SaveResponse, a *warifuv1.SaveAnswer) { a.Consumer = "another" },
		"event":     func(_ *warifuv1.SaveResponse, a *warifuv1.SaveAnswer) { a.EventId = "another" },
		"status":    func(_ *warifuv1.SaveResponse, a *warifuv1.SaveAnswer) { a.Status = 99 },
	} {
		wantErrReply(t, name, read(edit))
	}
}

func TestMalformedRepliesToOtherCallsAreRejected(t *testing.T) {
	t.Parallel()
	const other = "another"
	edits := map[string]func(proto.Message){
		"consumer": func(m proto.Message) {
			switch m := m.(type) {
			case *warifuv1.BatchCompleteResponse:
				m.GetResults()[0].GetComplete().Consumer = other
			case *warifuv1.ExtendResponse:
				m.GetResults()[0].GetExtend().Consumer = other
			case *warifuv1.ReleaseResponse:
				m.Consumer = other
			case *warifuv1.LookupResponse:
				m.GetRecord().Consumer = other
			}
		},
		"event": func(m proto.Message) {
			switch m := m.(type) {
			case *warifuv1.BatchCompleteResponse:
				m.GetResults()[0].GetComplete().EventId = other
			case *warifuv1.ExtendResponse:
				m.GetResults()[0].GetExtend().EventId = other
			case *warifuv1.ReleaseResponse:
				m.EventId = other
			case *warifuv1.LookupResponse:
				m.GetRecord().EventId = other
			}
		},
		"version": func(m proto.Message) {
			switch m := m.(type) {
			case *warifuv1.BatchCompleteResponse:
				m.GetResults()[0].GetComplete().ProtocolVersion = 9
			case *warifuv1.ExtendResponse:
				m.ProtocolVersion = 9
			case *warifuv1.ReleaseResponse:
				m.ProtocolVersion = 9
			case *warifuv1.LookupResponse:
				m.ProtocolVersion = 9
			}
		},
		"status": func(m proto.Message) {
			switch m := m.(type) {
			case *warifuv1.BatchCompleteResponse:
				m.GetResults()[0].GetComplete().Status = 9
			case *warifuv1.ExtendResponse:
				m.GetResults()[0].GetExtend().Status = 0
			case *warifuv1.ReleaseResponse:
				m.Status = 0
			case *warifuv1.LookupResponse:
				m.GetRecord().State = 0
			}
		},
		"enum value of a newer server": func(m proto.Message) {
			switch m := m.(type) {
			case *warifuv1.BatchCompleteResponse:
				m.GetResults()[0].GetComplete().Status = 99
			case *warifuv1.ExtendResponse:
				m.GetResults()[0].GetExtend().Status = 99
			case *warifuv1.ReleaseResponse:
				m.Status = 99
			case *warifuv1.LookupResponse:
				m.GetRecord().State = 99
			}
		},
		"empty": func(m proto.Message) {
			if _, ok := m.(*warifuv1.BatchClaimResponse); !ok {
				proto.Reset(m)
			}
		},
	}
	for name, edit := range edits {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newClientAndFake(t)
				got, err := c.Claim(t.Context(), event("e"))
				if err != nil {
					t.Fatal(err)
				}
				f.editReply = edit
				wantErrReply(t, "extend", errOf(c.Extend(t.Context(), got.Grant, 0)))
				wantErrReply(t, "lookup", errOf(c.Lookup(t.Context(), "billing", "e")))
				wantErrReply(t, "complete", c.Complete(t.Context(), got.Grant, Completion{}))
				wantErrReply(t, "release", c.Release(t.Context(), got.Grant))
			})
		})
	}
	t.Run("accepted", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			c, f := newClientAndFake(t)
			got, err := c.Claim(t.Context(), event("e"))
			if err != nil {
				t.Fatal(err)
			}
			f.editReply = func(m proto.Message) {
				m.(*warifuv1.BatchCompleteResponse).GetResults()[0].GetComplete().Accepted = nil
			}
			wantErrReply(t, "complete", c.Complete(t.Context(), got.Grant, Completion{}))
		})
	})
}

func TestStaleReplyWithAnUnknownStateIsStillErrStale(t *testing.T) {
	t.Parallel()
	for state, want := range map[warifuv1.State]State{
		-1: StateUnknown, 0: StateUnknown, warifuv1.State_STATE_FORGOTTEN: StateForgotten, 7: StateUnknown, 1 << 20: StateUnknown,
	} {
		if err := readStatus(opRelease, warifuv1.Status_STATUS_STALE, state); !errors.Is(err, ErrStale) || err.State != want {
			t.Errorf("state %d: error %v with state %s, want ErrStale with %s", state, err, err.State, want)
		}
	}
	for number := range warifuv1.State_name {
		if got := stateOf(warifuv1.State(number)); (got == StateUnknown) != (number == 0) {
			t.Errorf("protocol state %d is read as %s, want StateUnknown only for 0", number, got)
		}
	}
}

func TestOmissionReasonsMatchTheProtocol(t *testing.T) {
	t.Parallel()
	for number, wire := range warifuv1.ResultOmitted_name {
		s, err := readStored(opClaim, &warifuv1.StoredResult{
			Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, ResultOmitted: warifuv1.ResultOmitted(number),
		})
		if err != nil {
			t.Fatal(err)
		}
		want := strings.TrimPrefix(wire, "RESULT_OMITTED_")
		if number == 0 {
			want = NotOmitted.String()
		}
		if s.Omitted.String() != want {
			t.Errorf("%s is read as %s, want %s", wire, s.Omitted, want)
		}
	}
	if Unreadable != Omission(warifuv1.ResultOmitted_RESULT_OMITTED_UNREADABLE) || Shredded != Omission(warifuv1.ResultOmitted_RESULT_OMITTED_SHREDDED) {
		t.Error("Unreadable or Shredded differs from its number in the protocol")
	}
}

// Otherwise a result that a caller keeps would retain the reply of its whole batch.
func TestStoredResultDoesNotAliasTheReply(t *testing.T) {
	t.Parallel()
	r := &warifuv1.StoredResult{
		Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte("body"), ContentType: "text/plain",
		Metadata: map[string]string{"name": "value"},
	}
	s, err := readStored(opClaim, r)
	if err != nil {
		t.Fatal(err)
	}
	if string(s.Body) != "body" || s.ContentType != "text/plain" || s.Metadata["name"] != "value" {
		t.Fatalf("stored result = %+v, want the reply's body, content type and metadata", s)
	}
	if &s.Body[0] == &r.Result[0] || unsafe.StringData(s.ContentType) == unsafe.StringData(r.ContentType) ||
		unsafe.StringData(s.Metadata["name"]) == unsafe.StringData(r.Metadata["name"]) {
		t.Error("the result shares memory with the reply")
	}
}
