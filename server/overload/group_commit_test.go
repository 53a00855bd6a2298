package overload

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// groupStore commits all waiting calls together, as the real store does. More
// concurrent calls give larger groups and higher throughput.
type groupStore struct {
	queue chan chan struct{}
	done  sync.WaitGroup
}

func newGroupStore(senders int) *groupStore {
	s := &groupStore{queue: make(chan chan struct{}, 1<<16)}
	for range senders {
		s.done.Go(func() {
			for first := range s.queue {
				group := []chan struct{}{first}
				for len(s.queue) > 0 && len(group) < 500 {
					if next, ok := <-s.queue; ok {
						group = append(group, next)
					}
				}
				time.Sleep(12*time.Millisecond + time.Duration(len(group))*40*time.Microsecond)
				for _, done := range group {
					close(done)
				}
			}
		})
	}
	return s
}

// groupCommitThroughput returns the claims per second of 256 closed-loop callers.
func groupCommitThroughput(t *testing.T, limited bool) (perSecond float64) {
	t.Helper()
	const warmUp, measured = 6 * time.Second, 2 * time.Second
	synctest.Test(t, func(t *testing.T) {
		l, store := newTestLimiter(t, 1024), newGroupStore(2)
		start := time.Now()
		var served atomic.Int64
		var callers sync.WaitGroup
		claim := func() {
			var ticket Ticket
			defer ticket.Leave()
			if limited {
				if err := errors.Join(l.Enter(&ticket, Claim), ticket.Work(context.Background())); err != nil {
					time.Sleep(l.RetryAfter())
					return
				}
			}
			done := make(chan struct{})
			store.queue <- done
			<-done
			ticket.Done(Answered, 1)
			if time.Since(start) > warmUp {
				served.Add(1)
			}
		}
		for range 256 {
			callers.Go(func() {
				for time.Since(start) < warmUp+measured {
					claim()
				}
			})
		}
		callers.Wait()
		close(store.queue)
		store.done.Wait()
		perSecond = float64(served.Load()) / measured.Seconds()
		assertIdle(t, l)
	})
	return perSecond
}

func TestLimiterPreservesGroupCommitThroughput(t *testing.T) {
	t.Parallel()
	without, with := groupCommitThroughput(t, false), groupCommitThroughput(t, true)
	t.Logf("claims per second: %.0f without a limiter, %.0f with one", without, with)
	if with < 0.75*without { // how calls fall into groups differs from run to run
		t.Errorf("%.0f claims per second with the limiter, want at least 75%% of the %.0f without it", with, without)
	}
}
