package warifutest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// observeTest has a server on virtual time, and the log of its clients in observe mode. In that
// mode every handler runs, and the client only reports each run to the server afterwards.
type observeTest struct {
	*testing.T
	srv *warifutest.Server
	log bytes.Buffer
}

func runObserving(t *testing.T, policy warifutest.Policy, test func(*observeTest)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := &observeTest{T: t, srv: warifutest.NewServer(t)}
		o.srv.Consumer("c", policy)
		test(o)
	})
}

func (o *observeTest) options(more ...warifu.Option) []warifu.Option {
	return append(more, warifu.WithObserve(true), warifu.WithLogger(slog.New(slog.NewTextHandler(&o.log, nil))))
}

func (o *observeTest) client(opts ...warifu.Option) *warifu.Client {
	return o.srv.Client(o.options(opts...)...)
}

func observedEvent(id, content string) warifu.Event {
	return warifu.Event{Consumer: "c", ID: id, Digests: []warifu.Digest{digest.Raw([]byte(content))}}
}

// run calls Do, checks that the handler ran, and returns the delay that Do added.
func (o *observeTest) run(c *warifu.Client, e warifu.Event, done warifu.Completion) time.Duration {
	o.Helper()
	start, ran := time.Now(), false
	r, err := c.Do(o.Context(), e, func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		ran = g.Observed && g.Unprotected
		return done, nil
	})
	if err != nil || !ran || !r.Applied || !r.Accepted {
		o.Fatalf("event %.20q: ran %t, result %+v, %v; want an observed run that is applied and accepted", e.ID, ran, r, err)
	}
	return time.Since(start)
}

func (o *observeTest) wantStats(c *warifu.Client, want warifu.ObserveStats) {
	o.Helper()
	if got := c.Observed(); got != want {
		o.Errorf("stats = %+v, want %+v", got, want)
	}
}

func (o *observeTest) wantState(id string, want warifu.State) {
	o.Helper()
	if got := o.srv.Lookup("c", id).State; got != want {
		o.Errorf("event %s is %s, want %s", id, got, want)
	}
}

func TestEnforcingClientReplaysObservedResults(t *testing.T) {
	runObserving(t, warifutest.Policy{Hold: true, ResultBytesMax: 1024}, func(o *observeTest) {
		c := o.client()
		o.run(c, observedEvent("a", "x"), warifu.Completion{Body: []byte("first")})
		o.run(c, observedEvent("a", "x"), warifu.Completion{Body: []byte("second")})
		o.run(c, observedEvent("a", "y"), warifu.Completion{})
		o.run(c, observedEvent("large", "x"), warifu.Completion{Body: make([]byte, 2048)})
		for id, failure := range map[string]error{"failed": errors.ErrUnsupported, "rejected": warifu.Reject(warifu.Completion{})} {
			r, err := c.Do(o.Context(), observedEvent(id, "x"), func(context.Context, warifu.Grant) (warifu.Completion, error) { return warifu.Completion{}, failure })
			if rejected := id == "rejected"; err == nil || r.Accepted != rejected || errors.Is(err, warifu.ErrRejected) != rejected {
				o.Errorf("%s: Do = %+v, %v; want an error, and Accepted and ErrRejected only for a rejection", id, r, err)
			}
		}
		// "a", "large" and "rejected" are recorded. The other runs of "a" are a duplicate and a mismatch.
		o.wantStats(c, warifu.ObserveStats{Recorded: 3, Duplicates: 1, Mismatches: 1})
		o.wantState("failed", warifu.StateAbsent)

		// Each expected result is the outcome, the body and the reason why the body was omitted.
		enforcing := o.srv.Client()
		for id, want := range map[string]string{"a": "SUCCEEDED first NONE", "large": "SUCCEEDED  TOO_LARGE", "rejected": "REJECTED  NONE"} {
			r, _ := enforcing.Do(o.Context(), observedEvent(id, "x"), returnBodyOnce)
			if got := fmt.Sprintf("%s %s %s", r.Outcome, r.Body, r.Omitted); !r.Replayed || got != want {
				o.Errorf("%s: result %q, replayed %t; want a replay of %q", id, got, r.Replayed, want)
			}
		}
	})
}

func TestBadInputFailsNoObservedHandler(t *testing.T) {
	runObserving(t, warifutest.Policy{DigestRequired: true}, func(o *observeTest) {
		c, old := o.client(), observedEvent("old", "x")
		old.Time = time.Now().AddDate(-5, 0, 0)
		for _, e := range []warifu.Event{
			observedEvent("", "x"), observedEvent("\xff", "x"), observedEvent(strings.Repeat("x", 2<<20), "x"), {Consumer: "c", ID: "no digest"}, old,
		} {
			o.run(c, e, warifu.Completion{})
		}
		o.run(c, observedEvent("bad result", "x"), warifu.Completion{ContentType: "\n"})
		if _, _, err := warifu.DoJSON(o.Context(), c, observedEvent("bad JSON", "x"), func(context.Context, warifu.Grant) (func(), error) { return func() {}, nil }); err != nil {
			o.Error(err)
		}
		// "old" is too old, and the 6 other events are unusable. The last two of those are recorded anyway.
		o.wantStats(c, warifu.ObserveStats{Recorded: 2, TooOld: 1, Unusable: 6})
		if n := strings.Count(o.log.String(), "unusable"); n != 1 {
			o.Errorf("%d warnings about unusable input, want 1 in:\n%s", n, &o.log)
		}
	})
}

func TestObservingAddsLittleDelayInAnOutage(t *testing.T) {
	for name, fault := range map[string]func(*warifutest.Server) *warifutest.Fault{
		"unreachable": func(s *warifutest.Server) *warifutest.Fault { return s.Unavailable(0) },
		"hung":        func(s *warifutest.Server) *warifutest.Fault { return s.Slow(0, time.Hour) },
		"store down":  (*warifutest.Server).StoreOutage,
	} {
		t.Run(name, func(t *testing.T) {
			runObserving(t, warifutest.Policy{FailOpen: true}, func(o *observeTest) {
				c, down := o.client(), fault(o.srv)
				var delay time.Duration
				for i := range 600 {
					delay += o.run(c, observedEvent(fmt.Sprint(i), "x"), warifu.Completion{})
					time.Sleep(100 * time.Millisecond)
				}
				if delay > 100*time.Millisecond {
					o.Errorf("Do added %s over all events, want at most 100ms", delay)
				}
				o.wantStats(c, warifu.ObserveStats{Waiting: 600})
				down.End()
				time.Sleep(time.Minute)
				o.wantStats(c, warifu.ObserveStats{Recorded: 600})
				// Once the server is fast again, Do waits for its report, so "after" is stored when Do returns.
				o.run(c, observedEvent("prompt", "x"), warifu.Completion{}) // the last report may have needed a retry, and so counted as slow
				time.Sleep(time.Second)
				o.srv.Slow(1, 50*time.Millisecond)
				o.run(c, observedEvent("after", "x"), warifu.Completion{})
				o.wantState("after", warifu.StateCompleted)
			})
		})
	}
}

// The server rejects the key, so the reports of 512 KiB each pile up until they reach 64 MiB.
func TestUndeliveredReportsAreDroppedBeyondAMemoryLimit(t *testing.T) {
	runObserving(t, warifutest.Policy{}, func(o *observeTest) {
		c := o.client(warifu.WithAPIKey("wrong"))
		for i := range 130 {
			o.run(c, observedEvent(fmt.Sprint(i), "x"), warifu.Completion{Body: make([]byte, 512<<10)})
		}
		// Each report has some overhead, so only 127 of the 130 fit.
		o.wantStats(c, warifu.ObserveStats{Waiting: 127, Dropped: 3})
		if err := c.Close(); err != nil {
			o.Error(err)
		}
		// Close has dropped the 127, and a closed client drops one more: 3 + 127 + 1.
		o.run(c, observedEvent("closed", "x"), warifu.Completion{})
		o.wantStats(c, warifu.ObserveStats{Dropped: 131})
	})
}

func TestCloseFlushesObservedReports(t *testing.T) {
	runObserving(t, warifutest.Policy{}, func(o *observeTest) {
		c, down := o.client(), o.srv.Unavailable(0)
		o.run(c, observedEvent("a", "x"), warifu.Completion{})
		time.Sleep(time.Minute)
		time.AfterFunc(time.Second, down.End)
		if err := c.Close(); err != nil {
			o.Error(err)
		}
		o.wantState("a", warifu.StateCompleted)
	})
}

// The journal is a file in which a client keeps its undelivered reports for the next client.
func TestObservedReportsSurviveInTheJournal(t *testing.T) {
	srv, journal := warifutest.NewServer(t), warifu.WithJournal(filepath.Join(t.TempDir(), "journal"), 0)
	o := &observeTest{T: t, srv: srv}
	c, err := warifu.New(srv.Listen(), o.options(journal, warifu.WithAPIKey("wrong"), warifu.WithCloseTimeout(time.Millisecond))...)
	if err != nil {
		t.Fatal(err)
	}
	o.run(c, observedEvent("a", "x"), warifu.Completion{Body: []byte("kept")})
	if left, ok := errors.AsType[*warifu.JournaledError](c.Close()); !ok || left.Entries != 1 {
		t.Fatalf("Close = %v, want a JournaledError with 1 entry", left)
	}
	if r, err := srv.Client(journal).Do(t.Context(), observedEvent("a", "x"), returnBodyOnce); err != nil || string(r.Body) != "kept" {
		t.Errorf("Do with the same journal = %+v, %v; want the journaled result", r, err)
	}
}

func TestAReportToAHungServerIsJournaledBeforeDoReturns(t *testing.T) {
	runObserving(t, warifutest.Policy{}, func(o *observeTest) {
		c, hung := o.client(warifu.WithJournal(filepath.Join(o.TempDir(), "journal"), 0)), o.srv.Slow(0, time.Minute)
		defer hung.End()
		for i, id := range []string{"waited for", "not waited for"} {
			o.run(c, observedEvent(id, "x"), warifu.Completion{})
			if got := c.Unprotected().Waiting; got != i+1 {
				o.Errorf("%d reports are journaled after event %q, want one for each event", got, id)
			}
		}
	})
}

func TestADeliveredReportLeavesTheJournal(t *testing.T) {
	runObserving(t, warifutest.Policy{}, func(o *observeTest) {
		c, down := o.client(warifu.WithJournal(filepath.Join(o.TempDir(), "journal"), 0)), o.srv.Unavailable(0)
		o.run(c, observedEvent("a", "x"), warifu.Completion{})
		time.Sleep(time.Minute)
		during := c.Unprotected().Waiting
		down.End()
		time.Sleep(time.Minute)
		if after := c.Unprotected().Waiting; during != 1 || after != 0 || o.srv.Requests(warifutest.CallReconcile) != 0 {
			o.Errorf("%d reports journaled during the outage and %d after; want 1 and 0, with no Reconcile call", during, after)
		}
	})
}

func TestObservedReportWaitsForAnEnforcingWorkersGrantToEnd(t *testing.T) {
	runObserving(t, warifutest.Policy{Hold: true}, func(o *observeTest) {
		c, enforcing := o.client(), o.srv.Client()
		released, err1 := enforcing.Claim(o.Context(), observedEvent("released", "x"))
		completed, err2 := enforcing.Claim(o.Context(), observedEvent("completed", "x"))
		o.run(c, observedEvent("released", "x"), warifu.Completion{})
		o.run(c, observedEvent("completed", "x"), warifu.Completion{})
		time.Sleep(10 * time.Second)
		if err := errors.Join(err1, err2, enforcing.Release(o.Context(), released.Grant), enforcing.Complete(o.Context(), completed.Grant, warifu.Completion{})); err != nil {
			o.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		o.wantState("released", warifu.StateCompleted)
		// The released event is recorded. The one that the enforcing worker completed was a duplicate.
		o.wantStats(c, warifu.ObserveStats{Recorded: 1, Duplicates: 1})
	})
}

func TestClaimAndRecordAlwaysGrantInObserveMode(t *testing.T) {
	runObserving(t, warifutest.Policy{}, func(o *observeTest) {
		c := o.client()
		for range 2 {
			claim, err := c.Claim(o.Context(), observedEvent("a", "x"))
			if err != nil || claim.Err() != nil || warifu.Disposition(claim, err).Kind != warifu.ActionKeep {
				o.Fatalf("Claim = %+v, %v; want a grant", claim, err)
			}
			if err := c.Complete(o.Context(), claim.Grant, warifu.Completion{}); err != nil {
				o.Fatal(err)
			}
		}
		if claim, err := c.Record(o.Context(), observedEvent("a", "y"), warifu.Completion{}); err != nil || claim.Decision != warifu.Granted {
			o.Errorf("Record = %+v, %v; want Granted", claim, err)
		}
		o.wantStats(c, warifu.ObserveStats{Recorded: 1, Duplicates: 1, Mismatches: 1})
	})
}
