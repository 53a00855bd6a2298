package overload

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// The simulations run limiter, store and clients in virtual time, with real
// goroutines, contexts and timers.

// simStore serves calls with a fixed number of workers. It finishes queued work
// even if the caller has timed out, which is what prolongs an overload.
type simStore struct {
	work    chan chan struct{}
	service func() time.Duration
	workers sync.WaitGroup
	stall   atomic.Pointer[chan struct{}] // workers wait until it is closed
}

func newSimStore(workers int, service func() time.Duration) *simStore {
	s := &simStore{work: make(chan chan struct{}, 1<<20), service: service}
	open := make(chan struct{})
	close(open)
	s.stall.Store(&open)
	for range workers {
		s.workers.Go(func() {
			for done := range s.work {
				<-*s.stall.Load()
				time.Sleep(s.service())
				close(done)
			}
		})
	}
	return s
}

func (s *simStore) do(ctx context.Context) error {
	done := make(chan struct{})
	s.work <- done
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *simStore) close() {
	close(s.work)
	s.workers.Wait()
}

// simulation is a server with its store and its clients.
type simulation struct {
	t            *testing.T
	limiter      *Limiter
	store        *simStore
	start        time.Time
	calls        sync.WaitGroup
	attempts     atomic.Int64               // calls that reached the server
	succeeded    [120][Classes]atomic.Int64 // answered in time, by second and class
	logicalCalls atomic.Int64               // client calls, not counting retries
	rand         *rand.Rand                 // used only by the goroutine that generates arrivals
}

const simSeed = 20261130

func newSimulation(t *testing.T, workers int, service time.Duration) *simulation {
	t.Helper()
	t.Logf("seed %d", simSeed)
	s := &simulation{t: t, start: time.Now(), rand: rand.New(rand.NewPCG(simSeed, 1))}
	durations := &lockedRand{rand: rand.New(rand.NewPCG(simSeed, 2))}
	s.store = newSimStore(workers, func() time.Duration {
		return service/2 + time.Duration(durations.exp()*float64(service/2))
	})
	jitter := &lockedRand{rand: rand.New(rand.NewPCG(simSeed, 3))}
	var err error
	if s.limiter, err = New(Config{Ceiling: 1024, Clock: time.Now, Rand: jitter.float}); err != nil {
		t.Fatal(err)
	}
	return s
}

type lockedRand struct {
	mu   sync.Mutex
	rand *rand.Rand
}

func (l *lockedRand) exp() float64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rand.ExpFloat64()
}

func (l *lockedRand) float() float64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rand.Float64()
}

// serve passes one call through the limiter to the store.
func (s *simulation) serve(ctx context.Context, class Class) error {
	s.attempts.Add(1)
	var ticket Ticket
	if err := s.limiter.Enter(&ticket, class); err != nil {
		return err
	}
	defer ticket.Leave()
	if err := ticket.Work(ctx); err != nil {
		return err
	}
	err := s.store.do(ctx)
	if err != nil {
		ticket.Done(Abandoned, 1)
		return err
	}
	ticket.Done(Answered, 1)
	s.succeeded[int(time.Since(s.start)/time.Second)][class].Add(1)
	return nil
}

// client retries with a budget: 10 tokens, one for each failure, a tenth back
// for each success, and no retries below half.
type client struct {
	sim    *simulation
	mu     sync.Mutex
	tokens float64
	rand   *lockedRand
}

const (
	clientTokens   = 10
	clientRatio    = 0.1
	clientAttempts = 3
	clientTimeout  = time.Second
)

func (c *client) updateBudget(err error) (mayRetry bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.tokens = min(clientTokens, c.tokens+clientRatio)
		return false
	}
	c.tokens = max(0, c.tokens-1)
	return c.tokens > clientTokens/2
}

func (c *client) call(class Class) {
	c.sim.logicalCalls.Add(1)
	for attempt := range clientAttempts {
		ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
		err := c.sim.serve(ctx, class)
		cancel()
		if !c.updateBudget(err) || attempt == clientAttempts-1 {
			return
		}
		backoff := time.Duration(c.rand.float() * float64(50*time.Millisecond<<attempt))
		if errors.Is(err, ErrOverloaded) {
			backoff = max(backoff, c.sim.limiter.RetryAfter())
		}
		time.Sleep(backoff)
	}
}

func (s *simulation) clients(n int) []*client {
	out := make([]*client, n)
	for i := range out {
		out[i] = &client{sim: s, tokens: clientTokens, rand: &lockedRand{rand: rand.New(rand.NewPCG(simSeed, uint64(i)+10))}}
	}
	return out
}

// generateLoad starts calls as a Poisson process of rate per second, for the given duration.
func (s *simulation) generateLoad(rate float64, duration time.Duration, call func(n int)) {
	end := time.Now().Add(duration)
	for n := 0; ; n++ {
		time.Sleep(time.Duration(s.rand.ExpFloat64() / rate * float64(time.Second)))
		if !time.Now().Before(end) {
			return
		}
		s.calls.Go(func() { call(n) })
	}
}

// goodput returns the successful calls per second during the seconds [from, to).
func (s *simulation) goodput(from, to int) float64 {
	total := int64(0)
	for second := from; second < to; second++ {
		for class := range s.succeeded[second] {
			total += s.succeeded[second][class].Load()
		}
	}
	return float64(total) / float64(to-from)
}

func (s *simulation) second() int { return int(time.Since(s.start) / time.Second) }

// finish waits for all calls and checks that none leaked a slot.
func (s *simulation) finish() {
	s.calls.Wait()
	s.store.close()
	assertIdle(s.t, s.limiter)
}

func assertIdle(t *testing.T, l *Limiter) {
	t.Helper()
	if l.InFlight() != 0 || l.Working() != 0 {
		t.Errorf("after all calls: %d in flight and %d holding a slot, want 0 and 0", l.InFlight(), l.Working())
	}
	for c := range Class(Classes) {
		if n := l.Queued(c); n != 0 || l.mu.byClass[c] != 0 {
			t.Errorf("after all calls: %d of class %v queued and %d holding a slot, want 0 and 0", n, c, l.mu.byClass[c])
		}
	}
}
