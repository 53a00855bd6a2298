package warifu

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// A client that fails open runs events unprotected, without a grant, during an outage. It keeps each
// run in a journal, and reconciles it with the server afterwards. A settlement is the server's verdict
// on a run. A finding reports to operators that an event ran twice, or may do so.

// reconciledLog collects the reports that the WithReconciled callback receives.
type reconciledLog struct {
	mu  sync.Mutex
	all []Reconciled
}

func (r *reconciledLog) option() Option {
	return WithReconciled(func(report Reconciled) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.all = append(r.all, report)
	})
}

func (r *reconciledLog) list() []Reconciled {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.all
}

// runUnprotected runs the events "0" to "n-1" during an outage.
func runUnprotected(t *testing.T, c *Client, n int, done Completion) {
	t.Helper()
	for i := range n {
		if r, err := c.Do(t.Context(), event(strconv.Itoa(i)), handlerReturning(done, nil)); !r.Unprotected || !r.Accepted {
			t.Fatalf("Do = %+v, %v; want an accepted, unprotected run", r, err)
		}
	}
}

// runOneUnprotected runs one event during an outage. It fetches the policy first, because the
// client evicts an idle one.
func runOneUnprotected(t *testing.T, c *Client, id string) {
	t.Helper()
	fetchPolicy(t, c)
	if r, err := c.Do(t.Context(), event(id), handlerReturning(Completion{}, nil)); !r.Unprotected {
		t.Fatalf("Do = %+v, %v; want an unprotected run", r, err)
	}
}

func TestCallbackAndStatsReportEachRunsSettlement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var reports reconciledLog
		c, f := newFailOpenClient(t, reports.option())
		f.startOutage()
		start := time.Now()
		runUnprotected(t, c, 3, Completion{})
		if _, err := c.Do(t.Context(), event("failed"), handlerReturning(Completion{}, errHandler)); !errors.Is(err, errHandler) {
			t.Errorf("Do = %v, want the handler's error", err)
		}
		time.Sleep(10 * time.Minute)
		if s := c.Unprotected(); s.Waiting != 4 || s.Open != 0 || !s.Oldest.Equal(start) || s.Bytes == 0 || len(s.Settled) != 0 {
			t.Errorf("stats during the outage = %+v, want 4 waiting runs and none settled", s)
		}
		// Meanwhile, another client has completed event 1 and holds event 2.
		f.mu.Lock()
		f.mu.records["1"] = &fakeRecord{state: warifuv1.State_STATE_COMPLETED, attempt: "another"}
		f.mu.records["2"] = &fakeRecord{state: warifuv1.State_STATE_IN_PROGRESS, attempt: "another"}
		f.mu.Unlock()
		requests := f.rpcCount("Reconcile")
		// The backoff between requests grows to 2.5s to 5s. The first few requests come sooner.
		if most := int(10*time.Minute/(reconcileBackoffMax/2)) + 20; requests > most || requests < 100 {
			t.Errorf("%d Reconcile requests in 10 min, want 100 to %d", requests, most)
		}
		endOutageAndAwaitReconcile(t, c, f)
		// These are the settlements of the events 0, 1, 2 and "failed", whose outcome is unknown.
		want := []Settlement{RunRecorded, RanTwice, MayRunTwice, UnknownRun}
		got := reports.list()
		for i, report := range got {
			if report.Settlement != want[i] || report.Ran != (i < 3) || (report.FindingID != "") != (i == 1 || i == 2) || report.Err != nil ||
				report.Consumer != "billing" || report.AttemptID == "" || report.EventID == "" || !report.At.Equal(start) {
				t.Errorf("report %d = %+v, want %s with the run's details, and a finding only for a conflict", i, report, want[i])
			}
		}
		s := c.Unprotected()
		if len(got) != 4 || s.Waiting != 0 || s.Bytes != 0 || !s.Oldest.IsZero() {
			t.Errorf("%d reports with stats %+v, want 4 and an empty journal", len(got), s)
		}
		for _, settlement := range want {
			if s.Settled[settlement] != 1 {
				t.Errorf("Settled[%s] = %d, want 1", settlement, s.Settled[settlement])
			}
		}
	})
}

func TestSettlementNamesMatchTheProtocol(t *testing.T) {
	t.Parallel()
	names := maps.Clone(warifuv1.Settlement_name)
	delete(names, int32(warifuv1.Settlement_SETTLEMENT_RELEASED)) // only abandoned attempts get it, and they are not runs
	for n, text := range names {
		if want := strings.TrimPrefix(text, "SETTLEMENT_"); n != 0 && Settlement(n).String() != want {
			t.Errorf("%d is %s, want %s", n, Settlement(n), want)
		}
	}
	if len(names) != len(settlementNames) {
		t.Errorf("the SDK has %d settlements, want the protocol's %d", len(settlementNames), len(names))
	}
}

func TestEveryRunIsReconciledOnceInBoundedBatches(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		runs, bytes int // the number of runs, and the size of each result
		batchMax    int // 500 items, or as many results of 200 KiB as fit in 1 MiB
	}{"items": {1203, 0, 500}, "bytes": {12, 200 << 10, 5}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				f.startOutage()
				runUnprotected(t, c, tt.runs, Completion{Body: make([]byte, tt.bytes)})
				endOutageAndAwaitReconcile(t, c, f)
				seen := map[string]bool{}
				for _, r := range f.reconciled() {
					if seen[r.GetEventId()] {
						t.Errorf("%s was settled twice", r.GetEventId())
					}
					seen[r.GetEventId()] = true
				}
				f.mu.Lock()
				defer f.mu.Unlock()
				if len(seen) != tt.runs {
					t.Errorf("%d of %d were settled", len(seen), tt.runs)
				}
				for _, n := range f.mu.reconcileSizes {
					if n > tt.batchMax {
						t.Errorf("%d runs in one request, want at most %d", n, tt.batchMax)
					}
				}
			})
		})
	}
}

func itemError(reason warifuv1.Reason, code connect.Code, field string) *warifuv1.ItemError {
	return &warifuv1.ItemError{Code: code.String(), Info: &warifuv1.ErrorInfo{Reason: reason, Field: field, NotApplied: true}}
}

// A run whose error can be temporary is sent again. A result that is too large is sent again
// without its body. After a permanent error, the run is dropped and reported as not settled.
func TestRefusedRunIsRetriedUnlessTheErrorIsPermanent(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		err     *warifuv1.ItemError
		always  bool  // the server refuses every time, not only the first
		dropped error // the reported error, if the run is dropped
		omitted warifuv1.ResultOmitted
	}{
		"store unavailable":  {err: itemError(warifuv1.Reason_REASON_STORE_UNAVAILABLE, connect.CodeUnavailable, "")},
		"quota":              {err: itemError(warifuv1.Reason_REASON_QUOTA_EXCEEDED, connect.CodeResourceExhausted, "items")},
		"overloaded":         {err: itemError(warifuv1.Reason_REASON_OVERLOADED, connect.CodeResourceExhausted, "")},
		"internal error":     {err: itemError(warifuv1.Reason_REASON_INTERNAL, connect.CodeInternal, "")},
		"client clock ahead": {err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].ran_at")},
		"invalid":            {err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].event_id"), always: true, dropped: ErrInvalid},
		"permission denied":  {err: itemError(warifuv1.Reason_REASON_PERMISSION_DENIED, connect.CodePermissionDenied, "")},
		"suspended":          {err: itemError(warifuv1.Reason_REASON_TENANT_SUSPENDED, connect.CodePermissionDenied, "")},
		"not declared yet":   {err: itemError(warifuv1.Reason_REASON_UNKNOWN_CONSUMER, connect.CodeNotFound, "")},
		"attempt ended":      {err: itemError(warifuv1.Reason_REASON_ATTEMPT_ENDED, connect.CodeFailedPrecondition, ""), always: true, dropped: ErrAttemptEnded},
		"result too large":   {err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].completion.result"), omitted: warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED},
		"bad metadata": {
			err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].completion.metadata"), always: true, dropped: ErrInvalid,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var reports reconciledLog
				c, f := newFailOpenClient(t, reports.option())
				f.startOutage()
				times := 0
				f.failReconcileItem = func(m *warifuv1.ReconcileItem) *warifuv1.ItemError {
					if m.GetEventId() != "1" {
						return nil
					}
					if times++; tt.always || times == 1 {
						return tt.err
					}
					return nil
				}
				runUnprotected(t, c, 3, Completion{Body: []byte("x"), Outcome: Rejected})
				endOutageAndAwaitReconcile(t, c, f)
				var last Reconciled
				for _, report := range reports.list() {
					if report.EventID == "1" {
						last = report
					}
				}
				if len(reports.list()) != 3 || !errors.Is(last.Err, tt.dropped) || (last.Settlement == NotSettled) != (tt.dropped != nil) {
					t.Fatalf("reports = %+v, want 3, with error %v for run 1 and NotSettled only with an error", reports.list(), tt.dropped)
				}
				if (tt.dropped != nil) != (c.Unprotected().Settled[NotSettled] == 1) {
					t.Errorf("stats = %+v, want one NotSettled run exactly if it was dropped", c.Unprotected())
				}
				for _, m := range f.reconciled() {
					if done := m.GetCompletion(); m.GetEventId() == "1" &&
						(done.GetOutcome() != warifuv1.Outcome_OUTCOME_REJECTED || done.GetResultOmitted() != tt.omitted || (len(done.GetResult()) == 0) != (tt.omitted != 0)) {
						t.Errorf("completion = %v, want a rejection with omission %v", done, tt.omitted)
					}
				}
			})
		})
	}
}

func TestMismatchedReconcileReplySettlesNothing(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(*warifuv1.ReconcileResponse){
		"version":    func(r *warifuv1.ReconcileResponse) { r.ProtocolVersion = 2 },
		"count":      func(r *warifuv1.ReconcileResponse) { r.Results = nil },
		"event":      func(r *warifuv1.ReconcileResponse) { r.GetResults()[0].GetReconcile().EventId = "other" },
		"consumer":   func(r *warifuv1.ReconcileResponse) { r.GetResults()[0].GetReconcile().Consumer = "other" },
		"attempt":    func(r *warifuv1.ReconcileResponse) { r.GetResults()[0].GetReconcile().AttemptId = "other" },
		"settlement": func(r *warifuv1.ReconcileResponse) { r.GetResults()[0].GetReconcile().Settlement = 0 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newFailOpenClient(t)
				f.startOutage()
				runUnprotected(t, c, 1, Completion{})
				f.editReply = func(m proto.Message) {
					if r, ok := m.(*warifuv1.ReconcileResponse); ok {
						edit(r)
					}
				}
				f.endOutage()
				time.Sleep(time.Minute)
				if s := c.Unprotected(); s.Waiting != 1 || len(f.reconciled()) == 0 {
					t.Errorf("stats = %+v, want the run sent but still waiting", s)
				}
				f.editReply = nil
				endOutageAndAwaitReconcile(t, c, f)
			})
		})
	}
}

func TestSuccessfulClaimCutsTheReconcileBackoffShort(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newFailOpenClient(t)
		for n := range 10 { // a random backoff may end early by chance, but not ten times
			f.startOutage()
			runOneUnprotected(t, c, "run "+strconv.Itoa(n))
			time.Sleep(time.Hour)
			f.endOutage()
			for i := range 20 { // these claims discover that the server is back
				_, _ = c.Claim(t.Context(), event(fmt.Sprint("x ", n, i))) // unprotected, or granted
				time.Sleep(100 * time.Millisecond)
			}
			if s := c.Unprotected(); s.Waiting != 0 {
				t.Errorf("outage %d: stats = %+v, want no waiting run 2s after it ended", n, s)
			}
		}
	})
}

func TestCloseReconcilesRunsOrReportsThoseLeft(t *testing.T) {
	t.Parallel()
	t.Run("reconciled", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			c, f := newFailOpenClient(t)
			f.startOutage()
			runUnprotected(t, c, 700, Completion{})
			time.AfterFunc(2*time.Second, f.endOutage)
			start := time.Now()
			if err := errors.Join(c.Close(), c.Close()); err != nil || len(f.reconciled()) != 700 || time.Since(start) > closeDefault {
				t.Errorf("%d runs reconciled after %s, Close = %v; want all 700 within the close timeout", len(f.reconciled()), time.Since(start), err)
			}
		})
	})
	for name, fail := range map[string]func(context.Context, string) error{
		"refuses at once": func(context.Context, string) error { return connect.NewError(connect.CodeUnavailable, "down") },
		"hangs":           func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run("lost, "+name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := newUnclosedFailOpenClient(t, WithCloseTimeout(3*time.Second))
				f.setBeforeRPC(fail)
				runUnprotected(t, c, 2, Completion{})
				// This third run never ends.
				if _, err := c.Claim(t.Context(), event("open")); err != nil {
					t.Fatal(err)
				}
				closeStart := time.Now()
				err := c.Close()
				e, ok := errors.AsType[*JournaledError](err)
				if !ok || e.Entries != 3 || e.Path != "" || !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "lost") {
					t.Errorf("Close = %v, want a JournaledError for 3 lost runs, with no path and ErrUnavailable", err)
				}
				if d := time.Since(closeStart); d > 3*time.Second+timeoutDefault {
					t.Errorf("Close took %s, want at most its timeout plus one request's", d)
				}
				if again := c.Close(); again != err { //nolint:errorlint // checks identity
					t.Errorf("second Close = %v, want the same error", again)
				}
			})
		})
	}
}

// newUnclosedFailOpenClient returns a client that has fetched a FAIL_OPEN policy. The test closes it.
func newUnclosedFailOpenClient(t *testing.T, opts ...Option) (*Client, *fakeServer) {
	t.Helper()
	c, f := newUnclosedClientAndFake(t, func(f *fakeServer) warifuv1connect.ClaimServiceHandler { return f }, append([]Option{WithRetry(RetryPolicy{Tries: 1})}, opts...)...)
	f.setPolicy("1", serverOpen)
	fetchPolicy(t, c)
	return c, f
}

// The second client cannot reach the server either, but detects duplicates from the journal.
func TestJournalOnDiskIsReconciledByALaterClient(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/journal"
	c, f := newUnclosedFailOpenClient(t, WithJournal(path, 0), WithCloseTimeout(time.Millisecond))
	f.startOutage()
	runUnprotected(t, c, 3, Completion{Body: []byte("42")})
	if _, err := c.Claim(t.Context(), event("open")); err != nil {
		t.Fatal(err)
	}
	if other, err := New("http://localhost", WithAPIKey("k"), WithJournal(path, 0)); err == nil {
		_ = other.Close() // the test has already failed
		t.Error("a second client opened a journal that is in use")
	}
	err := c.Close()
	if e, ok := errors.AsType[*JournaledError](err); !ok || e.Entries != 4 || e.Path != path || !strings.Contains(err.Error(), path) {
		t.Errorf("first Close = %v, want a JournaledError with 4 entries and the path", err)
	}
	unreachable := func(f *fakeServer) warifuv1connect.ClaimServiceHandler { f.startOutage(); return f }
	second, _ := newUnclosedClientAndFake(t, unreachable, WithJournal(path, 0), WithCloseTimeout(time.Millisecond), WithFailurePolicy(FailOpen), WithRetry(RetryPolicy{Tries: 1}))
	if a, err := second.Claim(t.Context(), event("0")); err != nil || a.Decision != Duplicate || !a.Local || string(a.Stored.Body) != "42" {
		t.Errorf("second client's claim = %+v, %v; want a local Duplicate with body 42", a, err)
	}
	if e, ok := errors.AsType[*JournaledError](second.Close()); !ok || e.Entries != 4 {
		t.Errorf("second Close = %v, want a JournaledError with 4 entries", e)
	}
	var reports reconciledLog
	next, f := newUnclosedFailOpenClient(t, WithJournal(path, 0), reports.option())
	for range 1000 {
		if next.Unprotected().Waiting == 0 {
			break
		}
		time.Sleep(time.Millisecond)
	}
	if err := next.Close(); err != nil || len(reports.list()) != 4 {
		t.Errorf("third client: reports %+v, Close = %v; want 4 and nil", reports.list(), err)
	}
	ran := 0
	for _, m := range f.reconciled() {
		if m.GetEvidence() == warifuv1.Evidence_EVIDENCE_RAN && string(m.GetCompletion().GetResult()) == "42" {
			ran++
		}
	}
	if ran != 3 {
		t.Errorf("%d runs were reconciled with their result, want 3: %v", ran, f.reconciled())
	}
}

func TestLostRunsErrorNamesTheOptionAndTheFlag(t *testing.T) {
	t.Parallel()
	text := (&JournaledError{Entries: 2}).Error()
	for _, want := range []string{"WithJournal", "warifu proxy --journal"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q does not mention %s", text, want)
		}
	}
}
