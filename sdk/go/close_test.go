package warifu

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCloseWaitsForHandlersAndTheirCompletions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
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
		// New calls are refused meanwhile, and certainly not applied.
		g := Grant{Consumer: "c", EventID: "x"}
		for name, err := range map[string]error{
			"claim": second(c.Claim(t.Context(), event("x"))), "record": second(c.Record(t.Context(), event("x"), Completion{})),
			"do":       second(c.Do(t.Context(), event("x"), mustNotRun(t))),
			"complete": c.Complete(t.Context(), g, Completion{}), "extend": second(c.Extend(t.Context(), g, 0)),
			"release": c.Release(t.Context(), g), "lookup": second(c.Lookup(t.Context(), "c", "x")),
		} {
			if !errors.Is(err, ErrClosed) || errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("%s: %v", name, err)
			}
		}
		close(finish)
		if err := errors.Join(<-done, <-closed); err != nil {
			t.Error(err)
		}
		if got := f.record("e").stateOf(); got.String() != "STATE_COMPLETED" {
			t.Errorf("the event is %s", got)
		}
	})
}

func TestCloseWaitsForSendersOfCallersThatLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, f := setup(t)
		letGo := hold(f)
		ctx, cancel := context.WithCancel(t.Context())
		left := make(chan error, 1)
		go func() { left <- second(c.Claim(ctx, event("e"))) }()
		synctest.Wait()
		cancel()
		if err := <-left; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		closed := make(chan error, 1)
		go func() { closed <- c.Close() }()
		synctest.Wait()
		select {
		case err := <-closed:
			t.Errorf("Close left a request behind: %v", err)
		default:
		}
		letGo()
		if err := <-closed; err != nil {
			t.Error(err)
		}
		if f.rpcs("Release") != 1 {
			t.Error("the grant nobody waited for was not given back")
		}
	})
}

func TestCloseTwice(t *testing.T) {
	t.Parallel()
	c, _ := setup(t)
	if err := errors.Join(c.Close(), c.Close()); err != nil {
		t.Error(err)
	}
}

func TestCloseKeepsItsDeadlineWhileACallbackBlocks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		called, finish := make(chan struct{}), make(chan struct{})
		defer close(finish)
		c, f := newFailingOpen(t, WithReconciled(func(Reconciled) {
			close(called)
			<-finish
		}))
		f.down()
		runUnprotected(t, c, 1, Completion{})
		open, err := c.Claim(t.Context(), event("open"))
		if err != nil || open.Decision != Unprotected {
			t.Fatalf("%v, %v", open.Decision, err)
		}
		f.up()
		<-called
		deadline := time.Now().Add(time.Second)
		clientHooks{}.CloseBy(c, deadline, true)
		err = c.Close()
		if _, ok := errors.AsType[*JournaledError](err); !ok || !errors.Is(err, ErrUnavailable) || !time.Now().Equal(deadline) {
			t.Errorf("%s after the deadline: %v", time.Since(deadline), err)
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

func TestSlowBackgroundRoundDoesNotUseUpTheCloseTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log slowLog
		c, _ := setup(t, WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		stale, _ := c.Claim(t.Context(), event("stale"))
		pending, _ := c.Claim(t.Context(), event("pending"))
		stale.Grant.Fence++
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
