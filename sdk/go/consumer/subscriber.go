package consumer

import (
	"context"
	"sync"
	"time"
)

// brokerTimeout bounds one keep-alive, acknowledgement, release, copy or close.
const brokerTimeout = 15 * time.Second

// subscriber fetches from the source or the parking destination and starts a job
// for each message.
type subscriber struct {
	*loop
	Subscription
	jobs, workers sync.WaitGroup
	workerCount   int
	queue         chan *job
	wake          chan struct{} // capacity may have changed

	mu struct {
		sync.Mutex
		held   int
		paused int                      // jobs that wait for Warifu
		last   map[string]chan struct{} // closed when the order key's latest job ends
	}
}

func newSubscriber(l *loop, sub Subscription) *subscriber {
	s := &subscriber{loop: l, Subscription: sub, queue: make(chan *job, sub.MaxInFlight), wake: make(chan struct{}, 1)}
	s.mu.last = map[string]chan struct{}{}
	return s
}

// run fetches until ctx ends. Handlers run under work, which outlives ctx for draining.
func (s *subscriber) run(ctx, work context.Context) {
	defer s.workers.Wait()
	defer close(s.queue)
	for failures := 0; ; failures++ {
		session, err := s.cfg.Broker.Connect(ctx, s.Subscription)
		if err == nil {
			connected := time.Now()
			if err = s.fetch(ctx, work, session); ctx.Err() != nil {
				s.jobs.Wait() // they settle through the session
			}
			s.call(work, "close", session.Close)
			if time.Since(connected) > pauseDelayMax {
				failures = 0
			}
		}
		if !s.awaitRetry(ctx, "fetch", err, failures) {
			return
		}
		s.stats.reconnects.Add(1)
	}
}

func (s *subscriber) fetch(ctx, work context.Context, session Session) error {
	deliver := func(d Delivery) { s.dispatch(ctx, work, &d) }
	for ctx.Err() == nil {
		if free := s.capacity(); free > 0 {
			if err := session.Fetch(ctx, free, deliver); err != nil {
				return err
			}
			continue
		}
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

func (s *subscriber) capacity() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.paused > 0 {
		return 0
	}
	return s.MaxInFlight - s.mu.held
}

func (s *subscriber) dispatch(ctx, work context.Context, d *Delivery) {
	s.stats.received.Add(1)
	s.stats.inFlight.Add(1)
	j := &job{subscriber: s, Delivery: d}
	s.mu.Lock()
	s.mu.held++
	held := s.mu.held
	if d.OrderKey != "" {
		j.done = make(chan struct{})
		j.previous, s.mu.last[d.OrderKey] = s.mu.last[d.OrderKey], j.done
	}
	s.mu.Unlock()

	// Every held message has a goroutine. They are reused, because a claim needs a deep stack.
	if held > s.workerCount {
		s.workerCount++
		s.workers.Go(func() {
			for j := range s.queue {
				j.run(ctx, work)
				s.finish(j)
			}
		})
	}
	s.jobs.Add(1)
	s.queue <- j
}

func (s *subscriber) finish(j *job) {
	defer s.jobs.Done()
	defer s.notify()
	s.stats.inFlight.Add(-1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.held--
	if j.done != nil {
		close(j.done)
		if s.mu.last[j.OrderKey] == j.done {
			delete(s.mu.last, j.OrderKey)
		}
	}
}

// addPaused changes the number of paused jobs and returns the new number.
func (s *subscriber) addPaused(delta int) int {
	defer s.notify()
	s.stats.paused.Add(int64(delta))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.paused += delta
	return s.mu.paused
}

func (s *subscriber) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// call runs one broker operation, even during shutdown. A failure is only logged:
// the broker redelivers the message, and deduplication absorbs that.
func (s *subscriber) call(ctx context.Context, operation string, fn func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), brokerTimeout)
	defer cancel()
	err := fn(ctx)
	if err != nil {
		s.stats.brokerErrors.Add(1)
		s.cfg.Logger.WarnContext(ctx, "warifu: broker operation failed", "operation", operation, "error", err)
	}
	return err == nil
}
