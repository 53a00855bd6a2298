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
	text, err := os.ReadFile("../vectors/failopen.json")
	if err != nil {
		t.Fatal(err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&v); err != nil || v.Format != 1 {
		t.Fatalf("format %d: %v", v.Format, err)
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

type askedRow struct {
	reason warifuv1.Reason
	code   connect.Code
	open   bool
	kind   error
}

// askedTable lists every error of a claim and whether it counts as an outage.
func askedTable(t *testing.T) (rows []askedRow) {
	t.Helper()
	kinds := map[string]error{
		"UNAVAILABLE": ErrUnavailable, "OVERLOADED": ErrOverloaded, "QUOTA_EXCEEDED": ErrQuotaExceeded,
		"UNAUTHENTICATED": ErrUnauthenticated, "PERMISSION_DENIED": ErrPermissionDenied, "INVALID": ErrInvalid,
		"UNKNOWN_CONSUMER": ErrUnknownConsumer, "ATTEMPT_ENDED": ErrAttemptEnded, "INTERNAL": ErrInternal, "REPLY": ErrReply,
	}
	for _, v := range loadFailOpen(t).Errors {
		rows = append(rows, askedRow{reasonNamed(t, v.Reason), v.Code, v.Opens, kinds[v.Kind]})
	}
	return rows
}

func TestFailOpenAfterRetries(t *testing.T) {
	t.Parallel()
	rows := askedTable(t)
	for _, v := range loadFailOpen(t).Retries {
		var replies []error
		for _, name := range v.Replies {
			row := rows[slices.IndexFunc(rows, func(r askedRow) bool { return r.reason == reasonNamed(t, name) })]
			replies = append(replies, rpcError(t, row.code, &warifuv1.ErrorInfo{
				Reason: row.reason, NotApplied: true, RetryAfter: durationpb.New(time.Second),
			}))
		}
		for rpc, wait := range map[string]time.Duration{"BatchClaim": 0, "Claim": time.Second} {
			t.Run(v.Name+"/"+rpc, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, f := failingOpen(t, WithRetry(RetryPolicy{Tries: 3}))
					defer f.up()
					f.fail(func(context.Context, string) error { return replies[min(f.rpcs(rpc), len(replies))-1] })
					deadline := time.Duration(v.DeadlineMs) * time.Millisecond
					setDefault(&deadline, time.Hour)
					ctx, cancel := context.WithTimeout(t.Context(), deadline)
					defer cancel()
					r, err := c.Do(ctx, event("e"), returns(Completion{}, nil), WithWait(wait))
					if r.Applied != v.Opens || f.rpcs(rpc) < len(replies) {
						t.Errorf("after %d tries: %+v, %v", f.rpcs(rpc), r, err)
					}
				})
			})
		}
	}
}

func TestFailOpenOnKnownKeys(t *testing.T) {
	t.Parallel()
	for _, v := range loadFailOpen(t).Known {
		for _, reachable := range []bool{false, true} {
			t.Run(fmt.Sprint(v.Seen, v.AfterMs, reachable), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, f := failingOpen(t)
					defer f.up()
					for _, seen := range v.Seen {
						f.show(t, c, seen)
					}
					time.Sleep(time.Duration(v.AfterMs) * time.Millisecond)
					if f.decides("UNPROTECTED"); !reachable {
						f.down()
					}
					if r, err := c.Do(t.Context(), event("e"), returns(Completion{}, nil)); r.Applied != v.Opens || r.Accepted != v.Opens {
						t.Errorf("%+v, %v", r, err)
					}
				})
			})
		}
	}
}

// show delivers the event once, so that the client observes the named state.
func (f *fake) show(t *testing.T, c *Client, seen string) {
	t.Helper()
	f.mu.Lock()
	clear(f.mu.records)
	f.mu.Unlock()
	handler := mustNotRun(t)
	switch seen {
	case "RELEASED":
		seen, handler = "GRANTED", returns(Completion{}, Retryable(os.ErrClosed))
	case "PENDING":
		seen, handler = "GRANTED", returns(Completion{}, nil)
		f.fail(func(_ context.Context, rpc string) error {
			if rpc == "BatchComplete" {
				return unavailable(t, true)
			}
			return nil
		})
	}
	f.decides(seen)
	if r, _ := c.Do(t.Context(), event("e"), handler); r.Accepted {
		t.Fatalf("%s: %+v", seen, r)
	}
}

// decides overrides the decision of every claim.
func (f *fake) decides(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.edit = func(m proto.Message) {
		if r, ok := m.(*warifuv1.BatchClaimResponse); ok {
			r.GetResults()[0].GetClaim().Decision = warifuv1.Decision(warifuv1.Decision_value["DECISION_"+name])
		}
	}
}
