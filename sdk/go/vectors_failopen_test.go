package warifu

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// failOpenVectors are the cases that all SDKs share. Opens means that the client fails open: it runs
// the handler without a grant, as a FAIL_OPEN policy allows during an outage.
type failOpenVectors struct {
	Format int
	Errors []struct {
		Reason, Kind string
		Code         connect.Code
		Opens        bool
	}
	Retries []struct {
		Name       string
		Replies    []string
		DeadlineMs int `json:"deadline_ms"`
		Opens      bool
	}
	Known []struct {
		Seen    []string
		AfterMs int `json:"after_ms"`
		Opens   bool
	}
}

func loadFailOpen(t *testing.T) (v failOpenVectors) {
	t.Helper()
	text, err := os.ReadFile("testdata/vectors/failopen.json")
	if err != nil {
		t.Fatal(err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&v); err != nil || v.Format != 1 {
		t.Fatalf("vectors have format %d and error %v, want format 1", v.Format, err)
	}
	return v
}

func reasonNamed(t *testing.T, name string) warifuv1.Reason {
	t.Helper()
	if n, ok := warifuv1.Reason_value["REASON_"+name]; ok {
		return warifuv1.Reason(n)
	}
	n, err := strconv.ParseInt(name, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	return warifuv1.Reason(n)
}

type claimErrorCase struct {
	reason    warifuv1.Reason
	code      connect.Code
	failsOpen bool
	kind      error
}

// claimErrorCases lists every error of a claim and whether it counts as an outage.
func claimErrorCases(t *testing.T) (rows []claimErrorCase) {
	t.Helper()
	kinds := map[string]error{
		"UNAVAILABLE": ErrUnavailable, "OVERLOADED": ErrOverloaded, "QUOTA_EXCEEDED": ErrQuotaExceeded,
		"UNAUTHENTICATED": ErrUnauthenticated, "PERMISSION_DENIED": ErrPermissionDenied, "INVALID": ErrInvalid,
		"UNKNOWN_CONSUMER": ErrUnknownConsumer, "ATTEMPT_ENDED": ErrAttemptEnded, "INTERNAL": ErrInternal, "REPLY": ErrReply,
	}
	for _, v := range loadFailOpen(t).Errors {
		rows = append(rows, claimErrorCase{reasonNamed(t, v.Reason), v.Code, v.Opens, kinds[v.Kind]})
	}
	return rows
}

// Each case lists the errors of a claim's successive tries.
func TestFailingOpenAfterRetriesMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	rows := claimErrorCases(t)
	for _, v := range loadFailOpen(t).Retries {
		var replies []error
		for _, name := range v.Replies {
			row := rows[slices.IndexFunc(rows, func(r claimErrorCase) bool { return r.reason == reasonNamed(t, name) })]
			replies = append(replies, rpcError(t, row.code, &warifuv1.ErrorInfo{
				Reason: row.reason, NotApplied: true, RetryAfter: durationpb.New(time.Second),
			}))
		}
		for rpc, wait := range map[string]time.Duration{"BatchClaim": 0, "Claim": time.Second} {
			t.Run(v.Name+"/"+rpc, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, f := newFailOpenClient(t, WithRetry(RetryPolicy{Tries: 3}))
					defer f.endOutage()
					f.setBeforeRPC(func(context.Context, string) error { return replies[min(f.rpcCount(rpc), len(replies))-1] })
					deadline := time.Duration(v.DeadlineMs) * time.Millisecond
					setDefault(&deadline, time.Hour)
					ctx, cancel := context.WithTimeout(t.Context(), deadline)
					defer cancel()
					r, err := c.Do(ctx, event("e"), handlerReturning(Completion{}, nil), WithWait(wait))
					if r.Applied != v.Opens || f.rpcCount(rpc) < len(replies) {
						t.Errorf("after %d tries, Do = %+v, %v; want applied = %t after at least %d", f.rpcCount(rpc), r, err, v.Opens, len(replies))
					}
				})
			})
		}
	}
}

// Each case lists what the client saw of an event before an outage, such as IN_DOUBT. That can
// forbid an unprotected run, whether the server is unreachable or responds UNPROTECTED.
func TestFailingOpenOnSeenEventsMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	for _, v := range loadFailOpen(t).Known {
		for _, reachable := range []bool{false, true} {
			t.Run(fmt.Sprint(v.Seen, v.AfterMs, reachable), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, f := newFailOpenClient(t)
					defer f.endOutage()
					for _, seen := range v.Seen {
						f.deliverWithState(t, c, seen)
					}
					time.Sleep(time.Duration(v.AfterMs) * time.Millisecond)
					if f.forceDecision("UNPROTECTED"); !reachable {
						f.startOutage()
					}
					if r, err := c.Do(t.Context(), event("e"), handlerReturning(Completion{}, nil)); r.Applied != v.Opens || r.Accepted != v.Opens {
						t.Errorf("Do = %+v, %v; want applied and accepted = %t", r, err, v.Opens)
					}
				})
			})
		}
	}
}

// deliverWithState delivers the event once, so that the client observes the named state.
func (f *fakeServer) deliverWithState(t *testing.T, c *Client, seen string) {
	t.Helper()
	f.mu.Lock()
	clear(f.mu.records)
	f.mu.Unlock()
	handler := mustNotRun(t)
	switch seen {
	case "RELEASED": // the client gets a grant and releases it
		seen, handler = "GRANTED", handlerReturning(Completion{}, Retryable(os.ErrClosed))
	case "PENDING": // the handler runs, but its completion cannot be stored
		seen, handler = "GRANTED", handlerReturning(Completion{}, nil)
		f.setBeforeRPC(func(_ context.Context, rpc string) error {
			if rpc == "BatchComplete" {
				return storeUnavailableError(t, true)
			}
			return nil
		})
	}
	f.forceDecision(seen)
	if r, _ := c.Do(t.Context(), event("e"), handler); r.Accepted {
		t.Fatalf("%s: Do = %+v, want it not accepted", seen, r)
	}
}

// forceDecision overrides the decision of every claim.
func (f *fakeServer) forceDecision(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.editReply = func(m proto.Message) {
		if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
			r.GetResults()[0].GetClaim().Decision = warifuv1.Decision(warifuv1.Decision_value["DECISION_"+name])
		}
	}
}
