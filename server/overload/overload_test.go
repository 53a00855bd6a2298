package overload

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Goodput is the rate of calls that succeed before their clients time out. s.goodput(from, to)
// averages it over those seconds of the simulation. generateLoad takes a rate and a duration.

func TestGoodputHoldsAtTripleLoadAndSheddingStopsAfterwards(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: simulates sustained overload")
	}
	t.Parallel()
	for _, row := range []struct {
		name    string
		workers int
		service time.Duration
	}{
		{"fast store", 2, 4 * time.Millisecond},
		{"database", 10, 20 * time.Millisecond},
		{"one slow worker", 1, 5 * time.Millisecond},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newSimulation(t, row.workers, row.service)
				capacity := float64(row.workers) / row.service.Seconds()
				call := func(int) {
					ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
					defer cancel()
					_ = s.serve(ctx, Claim)
				}
				s.generateLoad(capacity*1.05, 10*time.Second, call)
				peak := s.goodput(4, 10)
				s.generateLoad(3*capacity, 20*time.Second, call)
				overloaded := s.goodput(11, 30)
				limit := s.limiter.Limit()
				s.generateLoad(capacity*0.7, 30*time.Second, call)
				shed := s.limiter.Shed(Claim)
				s.generateLoad(capacity*0.7, 10*time.Second, call)
				after := s.goodput(60, 70)
				t.Logf("per second: capacity %.0f, peak %.0f, at three times the load %.0f (limit %d), after it %.0f", capacity, peak, overloaded, limit, after)
				if overloaded < 0.9*peak {
					t.Errorf("goodput fell from %.0f to %.0f per second, want at least 90%% of the peak", peak, overloaded)
				}
				if n := s.limiter.Shed(Claim) - shed; n > 0 || after < 0.65*capacity {
					t.Errorf("30 s after the overload: %d calls shed and goodput %.0f per second, want none shed and 65%% of capacity", n, after)
				}
				s.finish()
			})
		})
	}
}

// Such a server has never measured the latency of its store without load.
func TestServerStartedDuringAnOverloadFindsTheStoresCapacity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const workers, service = 10, 100 * time.Millisecond
		s := newSimulation(t, workers, service)
		capacity := float64(workers) / service.Seconds()
		var waited, served atomic.Int64
		call := func(int) {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			defer cancel()
			start := time.Now()
			if s.serve(ctx, Claim) == nil && s.second() >= 40 {
				waited.Add(int64(time.Since(start)))
				served.Add(1)
			}
		}
		s.generateLoad(3*capacity, 60*time.Second, call)
		good, mean := s.goodput(20, 60), time.Duration(waited.Load()/max(1, served.Load()))
		t.Logf("per second: %.0f of %.0f, in %v on average; limit %d", good, capacity, mean, s.limiter.Limit())
		if good < 0.9*capacity || mean > 6*service {
			t.Errorf("goodput is %.0f of %.0f per second with mean latency %v, want 90%% and at most 6 service times", good, capacity, mean)
		}
		s.finish()
	})
}

// The store stalls for 30 s at 70% load, while clients retry within their budgets.
func TestGoodputRecoversAfterAStallWithoutARetryStorm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, 10, 20*time.Millisecond)
		const capacity, load = 500, 350
		clients := s.clients(20)
		call := func(n int) { clients[n%len(clients)].call(Claim) }
		s.generateLoad(load, 10*time.Second, call)
		before := s.goodput(3, 10)
		attempts, logical := s.attempts.Load(), s.logicalCalls.Load()
		stalled := make(chan struct{})
		s.store.stall.Store(&stalled)
		s.generateLoad(load, 30*time.Second, call)
		stuck := s.goodput(39, 40) // the last second of the stall
		amplified := float64(s.attempts.Load()-attempts) / float64(s.logicalCalls.Load()-logical)
		limit := s.limiter.Limit()
		close(stalled)
		stallEnd := s.second()
		s.generateLoad(load, 30*time.Second, call)
		recoveredAt := stallEnd
		for s.goodput(recoveredAt, recoveredAt+1) < 0.9*before && recoveredAt < stallEnd+29 {
			recoveredAt++
		}
		after := s.goodput(stallEnd+20, stallEnd+30)
		total := float64(s.attempts.Load()) / float64(s.logicalCalls.Load())
		t.Logf("per second: before %.0f, during %.0f, after %.0f; back after %d s; limit %d; amplification %.3f in the stall, %.3f in all",
			before, stuck, after, recoveredAt-stallEnd, limit, amplified, total)
		if after < 0.95*before || recoveredAt-stallEnd > 10 {
			t.Errorf("goodput was %.0f and is %.0f per second, recovered after %d s; want 95%% and recovery within 10 s", before, after, recoveredAt-stallEnd)
		}
		if amplified > 1.2 || total > 1.2 {
			t.Errorf("retries amplify the load %.2f times in the stall and %.2f overall, want at most 1.2", amplified, total)
		}
		if limit != limitMin {
			t.Errorf("in the stall the limit is %d, want %d", limit, limitMin)
		}
		s.finish()
	})
}

func TestOverloadShedsLowerClassesFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, 10, 20*time.Millisecond)
		const capacity = 500
		s.generateLoad(3*capacity, 20*time.Second, func(n int) {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			defer cancel()
			switch class := n % 10; { // 1500 calls a second, from the highest priority: 300 finish, 600 claim, 300 read, 300 console
			case class < 2:
				_ = s.serve(ctx, Finish)
			case class < 6:
				_ = s.serve(ctx, Claim)
			case class < 8:
				_ = s.serve(ctx, Read)
			default:
				_ = s.serve(ctx, Console)
			}
		})
		var good [Classes]float64
		for second := 5; second < 20; second++ {
			for c := range good {
				good[c] += float64(s.succeeded[second][c].Load()) / 15
			}
		}
		t.Logf("per second: finish %.0f of 300, claim %.0f of 600, read %.0f of 300, console %.0f of 300",
			good[Finish], good[Claim], good[Read], good[Console])
		if good[Finish] < 0.97*300 {
			t.Errorf("%.0f of 300 finish calls per second are served, want at least 97%%", good[Finish])
		}
		if n := s.limiter.Shed(Finish); n > 0 {
			t.Errorf("%d finish calls were shed, want 0", n)
		}
		// The finish calls leave 200 of the capacity of 500, and claims must get most of that.
		if good[Claim] < 5*(good[Read]+good[Console]) || good[Claim] < 150 {
			t.Errorf("%.0f claims per second are served, want at least 150 and five times the lower classes", good[Claim])
		}
		s.finish()
	})
}
