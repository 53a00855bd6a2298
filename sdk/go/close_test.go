package warifu

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func TestCloseWaitsForHandlersAndTheirCompletions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		running, finish, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
		go func() {
			_, err := c.Do(t.Context(), event("e"), func(context.Context, Grant) (Completion, error) {
				close(running)
				<-finish
				return Completion{}, nil
			})
			done <- err
		}()
		<-running
		closed := make(chan error, 1)
		go func() { closed <- c.Close() }()
		synctest.Wait()
		select {
		case err := <-closed:
			t.Fatalf("Close did not wait: %v", err)
		default:
		}
		// While Close waits, new calls fail with a known outcome.
		g := Grant{Consumer: "c", EventID: "x"}
		for name, err := range map[string]error{
			"claim": errOf(c.Claim(t.Context(), event("x"))), "record": errOf(c.Record(t.Context(), event("x"), Completion{})),
			"do":       errOf(c.Do(t.Context(), event("x"), mustNotRun(t))),
			"complete": c.Complete(t.Context(), g, Completion{}), "extend": errOf(c.Extend(t.Context(), g, 0)),
			"release": c.Release(t.Context(), g), "lookup": errOf(c.Lookup(t.Context(), "c", "x")),
		} {
			if !errors.Is(err, ErrClosed) || errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("%s during Close = %v, want ErrClosed with a known outcome", name, err)
			}
		}
		close(finish)
		if err := errors.Join(<-done, <-closed); err != nil {
			t.Error(err)
		}
		if got := f.record("e").stateOf(); got.String() != "STATE_COMPLETED" {
			t.Errorf("the event is %s, want STATE_COMPLETED", got)
		}
	})
}

func TestCloseWaitsForACanceledClaimAndReleasesItsGrant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := newClientAndFake(t)
		unblock := blockBatchClaims(f)
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { result <- errOf(c.Claim(ctx, event("e"))) }()
		synctest.Wait()
		cancel()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Errorf("Claim = %v, want context.Canceled", err)
		}
		closed := make(chan error, 1)
		go func() { closed <- c.Close() }()
		synctest.Wait()
		select {
		case err := <-closed:
			t.Errorf("Close returned %v while a request was in flight", err)
		default:
		}
		unblock()
		if err := <-closed; err != nil {
			t.Error(err)
		}
		if got := f.record("e").stateOf(); got != warifuv1.State_STATE_RELEASED {
			t.Errorf("the event is %s, want it released", got)
		}
	})
}

func TestSecondCloseSucceeds(t *testing.T) {
	t.Parallel()
	c, _ := newClientAndFake(t)
	if err := errors.Join(c.Close(), c.Close()); err != nil {
		t.Error(err)
	}
}

// The WithReconciled callback reports an event that ran unprotected, without a grant, in an outage.
// It blocks here, so the second such run stays in the client's journal, and Close reports that.
func TestCloseKeepsItsDeadlineWhileACallbackBlocks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		called, finish := make(chan struct{}), make(chan struct{})
		defer close(finish)
		c, f := newUnclosedFailOpenClient(t, WithReconciled(func(Reconciled) {
			close(called)
			<-finish
		}))
		f.startOutage()
		runUnprotected(t, c, 1, Completion{})
		open, err := c.Claim(t.Context(), event("open"))
		if err != nil || open.Decision != Unprotected {
			t.Fatalf("Claim = %v, %v; want Unprotected", open.Decision, err)
		}
		f.endOutage()
		<-called
		deadline := time.Now().Add(time.Second)
		clientHooks{}.CloseBy(c, deadline, true) // sets the deadline of the next Close
		err = c.Close()
		if _, ok := errors.AsType[*JournaledError](err); !ok || !errors.Is(err, ErrUnavailable) || !time.Now().Equal(deadline) {
			t.Errorf("Close returned %s after the deadline with %v, want a JournaledError and ErrUnavailable at the deadline", time.Since(deadline), err)
		}
	})
}

// slowLog blocks the first line that is written after block is set.
type slowLog struct{ block atomic.Bool }

func (l *slowLog) Write(line []byte) (int, error) {
	if l.block.Swap(false) {
		time.Sleep(time.Minute)
	}
	return len(line), nil
}

// The background sender of pending completions is stuck in the logger for a minute. Close must
// still deliver the second completion.
func TestSlowBackgroundRoundDoesNotUseUpTheCloseTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log slowLog
		c, _ := newClientAndFake(t, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		stale, _ := c.Claim(t.Context(), event("stale"))
		pending, _ := c.Claim(t.Context(), event("pending"))
		stale.Grant.Fence++ // the server rejects this completion, and the sender logs that
		log.block.Store(true)
		c.pending.enqueue(&pendingCompletion{grant: stale.Grant})
		time.Sleep(10 * time.Second)
		if log.block.Load() {
			t.Fatal("the round has not logged the stale completion")
		}
		c.pending.enqueue(&pendingCompletion{grant: pending.Grant})
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
}
