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

// told collects what WithReconciled is told.
type told struct {
	mu  sync.Mutex
	all []Reconciled
}

func (r *told) option() Option {
	return WithReconciled(func(is Reconciled) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.all = append(r.all, is)
	})
}

func (r *told) list() []Reconciled {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.all
}

// runs makes n unprotected runs.
func runUnprotected(t *testing.T, c *Client, n int, done Completion) {
	t.Helper()
	for i := range n {
		if r, err := c.Do(t.Context(), event(strconv.Itoa(i)), returns(done, nil)); !r.Unprotected || !r.Accepted {
			t.Fatalf("%+v, %v", r, err)
		}
	}
}

// runDown makes one run, of a consumer whose policy may have been forgotten.
func runDown(t *testing.T, c *Client, id string) {
	t.Helper()
	policyIn(t, c)
	if r, err := c.Do(t.Context(), event(id), returns(Completion{}, nil)); !r.Unprotected {
		t.Fatalf("%+v, %v", r, err)
	}
}

// What became of each run is told, and how many wait.
func TestReconciledIsTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r told
		c, f := failingOpen(t, r.option())
		f.down()
		began := time.Now()
		runUnprotected(t, c, 3, Completion{})
		if _, err := c.Do(t.Context(), event("failed"), returns(Completion{}, errHandler)); !errors.Is(err, errHandler) {
			t.Error(err)
		}
		time.Sleep(10 * time.Minute)
		if s := c.Unprotected(); s.Waiting != 4 || s.Open != 0 || !s.Oldest.Equal(began) || s.Bytes == 0 || len(s.Settled) != 0 {
			t.Errorf("%+v", s)
		}
		// Another client was faster with two of them, one of which it has not completed.
		f.mu.Lock()
		f.mu.records["1"] = &fakeRecord{state: warifuv1.State_STATE_COMPLETED, attempt: "another"}
		f.mu.records["2"] = &fakeRecord{state: warifuv1.State_STATE_IN_PROGRESS, attempt: "another"}
		f.mu.Unlock()
		asked := f.rpcs("Reconcile")
		if most := int(10*time.Minute/(reconcileBackoffMax/2)) + 20; asked > most || asked < 100 {
			t.Errorf("asked %d times in 10 min", asked)
		}
		settleAll(t, c, f)
		want := []Settlement{RunRecorded, RanTwice, MayRunTwice, UnknownRun}
		got := r.list()
		for i, is := range got {
			if is.Settlement != want[i] || is.Ran != (i < 3) || (is.FindingID != "") != (i == 1 || i == 2) || is.Err != nil ||
				is.Consumer != "billing" || is.AttemptID == "" || is.EventID == "" || !is.At.Equal(began) {
				t.Errorf("%d: %+v", i, is)
			}
		}
		s := c.Unprotected()
		if len(got) != 4 || s.Waiting != 0 || s.Bytes != 0 || !s.Oldest.IsZero() {
			t.Errorf("%d told, %+v", len(got), s)
		}
		for _, settlement := range want {
			if s.Settled[settlement] != 1 {
				t.Errorf("%s: %d", settlement, s.Settled[settlement])
			}
		}
	})
}

// The words are those of the contract.
func TestSettlementsAreTheContracts(t *testing.T) {
	t.Parallel()
	names := maps.Clone(warifuv1.Settlement_name)
	delete(names, int32(warifuv1.Settlement_SETTLEMENT_RELEASED)) // only abandoned attempts get it, and they are not runs
	for n, text := range names {
		if want := strings.TrimPrefix(text, "SETTLEMENT_"); n != 0 && Settlement(n).String() != want {
			t.Errorf("%d is %s, want %s", n, Settlement(n), want)
		}
	}
	if len(names) != len(settlementNames) {
		t.Error("there are others")
	}
}

// Requests are bounded, in items and in bytes, and none is left out.
func TestReconcilingInBatches(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		runs, bytes, most int
	}{"items": {1203, 0, 500}, "bytes": {12, 200 << 10, 5}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, f := failingOpen(t)
				f.down()
				runUnprotected(t, c, tt.runs, Completion{Body: make([]byte, tt.bytes)})
				settleAll(t, c, f)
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
				for _, n := range f.mu.sent {
					if n > tt.most {
						t.Errorf("%d in one request", n)
					}
				}
			})
		})
	}
}

func itemError(reason warifuv1.Reason, code connect.Code, field string) *warifuv1.ItemError {
	return &warifuv1.ItemError{Code: code.String(), Info: &warifuv1.ErrorInfo{Reason: reason, Field: field, NotApplied: true}}
}

// What the server does not settle stays, or is told of when it never will be.
func TestRunsThatAreRefused(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		err     *warifuv1.ItemError
		always  bool // and not only once
		dropped error
		omitted warifuv1.ResultOmitted
	}{
		"store away":       {err: itemError(warifuv1.Reason_REASON_STORE_UNAVAILABLE, connect.CodeUnavailable, "")},
		"quota":            {err: itemError(warifuv1.Reason_REASON_QUOTA_EXCEEDED, connect.CodeResourceExhausted, "items")},
		"overloaded":       {err: itemError(warifuv1.Reason_REASON_OVERLOADED, connect.CodeResourceExhausted, "")},
		"bug":              {err: itemError(warifuv1.Reason_REASON_INTERNAL, connect.CodeInternal, "")},
		"a clock ahead":    {err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].ran_at")},
		"invalid":          {err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].event_id"), always: true, dropped: ErrInvalid},
		"other consumers":  {err: itemError(warifuv1.Reason_REASON_PERMISSION_DENIED, connect.CodePermissionDenied, "")},
		"suspended":        {err: itemError(warifuv1.Reason_REASON_TENANT_SUSPENDED, connect.CodePermissionDenied, "")},
		"not declared yet": {err: itemError(warifuv1.Reason_REASON_UNKNOWN_CONSUMER, connect.CodeNotFound, "")},
		"attempt ended":    {err: itemError(warifuv1.Reason_REASON_ATTEMPT_ENDED, connect.CodeFailedPrecondition, ""), always: true, dropped: ErrAttemptEnded},
		"result too large": {err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].completion.result"), omitted: warifuv1.ResultOmitted_RESULT_OMITTED_UNPROTECTED},
		"bad metadata": {
			err: itemError(warifuv1.Reason_REASON_INVALID_FIELD, connect.CodeInvalidArgument, "items[1].completion.metadata"), always: true, dropped: ErrInvalid,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var r told
				c, f := failingOpen(t, r.option())
				f.down()
				times := 0
				f.run = func(m *warifuv1.ReconcileItem) *warifuv1.ItemError {
					if m.GetEventId() != "1" {
						return nil
					}
					if times++; tt.always || times == 1 {
						return tt.err
					}
					return nil
				}
				runUnprotected(t, c, 3, Completion{Body: []byte("x"), Outcome: Rejected})
				settleAll(t, c, f)
				var last Reconciled
				for _, is := range r.list() {
					if is.EventID == "1" {
						last = is
					}
				}
				if len(r.list()) != 3 || !errors.Is(last.Err, tt.dropped) || (last.Settlement == NotSettled) != (tt.dropped != nil) {
					t.Fatalf("%+v", r.list())
				}
				if (tt.dropped != nil) != (c.Unprotected().Settled[NotSettled] == 1) {
					t.Errorf("%+v", c.Unprotected())
				}
				for _, m := range f.reconciled() {
					if done := m.GetCompletion(); m.GetEventId() == "1" &&
						(done.GetOutcome() != warifuv1.Outcome_OUTCOME_REJECTED || done.GetResultOmitted() != tt.omitted || (len(done.GetResult()) == 0) != (tt.omitted != 0)) {
						t.Errorf("completion: %v", done)
					}
				}
			})
		})
	}
}

// An answer about another run settles nothing.
func TestAnswersAboutOtherRuns(t *testing.T) {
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
				c, f := failingOpen(t)
				f.down()
				runUnprotected(t, c, 1, Completion{})
				f.edit = func(m proto.Message) {
					if r, ok := m.(*warifuv1.ReconcileResponse); ok {
						edit(r)
					}
				}
				f.up()
				time.Sleep(time.Minute)
				if s := c.Unprotected(); s.Waiting != 1 || len(f.reconciled()) == 0 {
					t.Errorf("%+v", s)
				}
				f.edit = nil
				settleAll(t, c, f)
			})
		})
	}
}

// A server that is back is met soon, by whatever it answers first.
func TestReconcilingFollowsAnAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := failingOpen(t)
		for n := range 10 { // a pause by itself may end soon, and not ten times
			f.down()
			runDown(t, c, "run "+strconv.Itoa(n))
			time.Sleep(time.Hour)
			f.up()
			for i := range 20 { // the claims that find out
				_, _ = c.Claim(t.Context(), event(fmt.Sprint("x ", n, i))) // unprotected, or granted
				time.Sleep(100 * time.Millisecond)
			}
			if s := c.Unprotected(); s.Waiting != 0 {
				t.Errorf("%d: %+v", n, s)
			}
		}
	})
}

// Close reconciles what it can, and says what remains and where.
func TestCloseReportsWhatIsJournaled(t *testing.T) {
	t.Parallel()
	t.Run("reconciled", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			c, f := failingOpen(t)
			f.down()
			runUnprotected(t, c, 700, Completion{})
			time.AfterFunc(2*time.Second, f.up)
			began := time.Now()
			if err := errors.Join(c.Close(), c.Close()); err != nil || len(f.reconciled()) != 700 || time.Since(began) > closeDefault {
				t.Errorf("%d after %s: %v", len(f.reconciled()), time.Since(began), err)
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
				c, f := newFailingOpen(t, WithCloseTimeout(3*time.Second))
				f.fail(fail)
				runUnprotected(t, c, 2, Completion{})
				if _, err := c.Claim(t.Context(), event("open")); err != nil {
					t.Fatal(err)
				}
				began := time.Now()
				err := c.Close()
				e, ok := errors.AsType[*JournaledError](err)
				if !ok || e.Entries != 3 || e.Path != "" || !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "lost") {
					t.Errorf("close: %v", err)
				}
				if d := time.Since(began); d > 3*time.Second+timeoutDefault {
					t.Errorf("Close took %s", d)
				}
				if again := c.Close(); again != err { //nolint:errorlint // the very same
					t.Errorf("close again: %v", again)
				}
			})
		})
	}
}

// newFailingOpen is failingOpen whose Close is the test's own.
func newFailingOpen(t *testing.T, opts ...Option) (*Client, *fake) {
	t.Helper()
	c, f := openAs(t, func(f *fake) warifuv1connect.ClaimServiceHandler { return f }, append([]Option{WithRetry(RetryPolicy{Tries: 1})}, opts...)...)
	f.declare("1", serverOpen)
	policyIn(t, c)
	return c, f
}

// A journal in files is reconciled by the next client that has it, which also
// catches its duplicates meanwhile.
func TestJournalOutlivesItsClient(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/journal"
	c, f := newFailingOpen(t, WithJournal(path, 0), WithCloseTimeout(time.Millisecond))
	f.down()
	runUnprotected(t, c, 3, Completion{Body: []byte("42")})
	if _, err := c.Claim(t.Context(), event("open")); err != nil {
		t.Fatal(err)
	}
	if other, err := New("http://localhost", WithAPIKey("k"), WithJournal(path, 0)); err == nil {
		_ = other.Close() // what matters is that there is one
		t.Error("two clients have one journal")
	}
	err := c.Close()
	if e, ok := errors.AsType[*JournaledError](err); !ok || e.Entries != 4 || e.Path != path || !strings.Contains(err.Error(), path) {
		t.Errorf("close: %v", err)
	}
	away := func(f *fake) warifuv1connect.ClaimServiceHandler { f.down(); return f }
	second, _ := openAs(t, away, WithJournal(path, 0), WithCloseTimeout(time.Millisecond), WithFailurePolicy(FailOpen), WithRetry(RetryPolicy{Tries: 1}))
	if a, err := second.Claim(t.Context(), event("0")); err != nil || a.Decision != Duplicate || !a.Local || string(a.Stored.Body) != "42" {
		t.Errorf("a duplicate of an earlier process: %+v, %v", a, err)
	}
	if e, ok := errors.AsType[*JournaledError](second.Close()); !ok || e.Entries != 4 {
		t.Errorf("close: %v", e)
	}
	var r told
	next, f := newFailingOpen(t, WithJournal(path, 0), r.option())
	for range 1000 {
		if next.Unprotected().Waiting == 0 {
			break
		}
		time.Sleep(time.Millisecond)
	}
	if err := next.Close(); err != nil || len(r.list()) != 4 {
		t.Errorf("%+v, %v", r.list(), err)
	}
	ran := 0
	for _, m := range f.reconciled() {
		if m.GetEvidence() == warifuv1.Evidence_EVIDENCE_RAN && string(m.GetCompletion().GetResult()) == "42" {
			ran++
		}
	}
	if ran != 3 {
		t.Errorf("%d of 3 ran: %v", ran, f.reconciled())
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
