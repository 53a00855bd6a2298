package consumer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

// brokerTimeout bounds one broker operation, such as acknowledging or republishing a message.
const brokerTimeout = 15 * time.Second

// fetchEndTimeout bounds the wait of a stopping loop for a fetch that it cannot cancel.
const fetchEndTimeout = 3 * time.Second

// subscriber fetches from one subscription and starts a job for each message.
type subscriber struct {
	*loop
	Subscription
	jobs, workers sync.WaitGroup
	workerCount   int
	queue         chan *job
	window        *window
	// keyStart is set while Config.OrderKey runs for an arriving message, which blocks fetching.
	keyStart atomic.Pointer[time.Time]

	disconnected atomic.Bool  // from a session's failure until the broker answers again
	received     atomic.Int64 // counts only parked copies

	vacantAt    time.Time // when awaitVacancy stops waiting; zero between waits
	recordKeyed sync.Once // see refuseOrderKey

	acks atomic.Pointer[sharedDeadline]

	blocking       atomic.Pointer[job] // see window.blocker
	blockingWarnAt time.Time           // only the watchdog uses it

	fetchEnded chan struct{} // closed when a stopping loop has no fetch open
	endFetch   func()
}

func newSubscriber(l *loop, sub Subscription) *subscriber {
	s := &subscriber{loop: l, Subscription: sub, queue: make(chan *job, sub.MaxInFlight), fetchEnded: make(chan struct{})}
	s.window = newWindow(sub.MaxInFlight, l.cfg.Concurrency == 1)
	s.endFetch = sync.OnceFunc(func() { close(s.fetchEnded) })
	return s
}

// run fetches until ctx is done. Handlers use the second context, which outlives ctx so that they
// can finish during shutdown.
func (s *subscriber) run(ctx, work context.Context) {
	defer s.workers.Wait()
	defer close(s.queue)
	defer s.endFetch()
	if s.afterOutage && !s.Parked { // the copy with an event's completion may go to another worker
		s.awaitParked(ctx)
	}
	for failures := 0; ; failures++ {
		session, err := s.connect(ctx)
		s.disconnected.Store(err != nil)
		if err == nil {
			connected := time.Now()
			if err = s.fetch(ctx, work, session); ctx.Err() != nil || errors.Is(err, errReplayEnded) {
				s.endFetch()
				s.jobs.Wait() // the jobs need the session to acknowledge or release
			}
			if closeErr := s.callBroker(work, func() *slog.Logger { return s.cfg.Logger }, "close", session.Close); errors.Is(err, errReplayEnded) {
				err = cmp.Or(closeErr, err)
			}
			if time.Since(connected) > delivery.PauseDelayMax {
				failures = 0
			}
		}
		s.disconnected.Store(true)
		if s.DeadLetters { // stop a dead-letter replay: a new subscription would fetch its failed messages again
			s.stop(err)
		}
		if !s.awaitRetry(ctx, "fetch", err, failures) {
			return
		}
		s.stats.reconnects.Add(1)
	}
}

func (s *subscriber) connect(ctx context.Context) (Session, error) {
	if err := s.awaitVacancy(ctx); err != nil {
		return nil, err
	}
	return s.cfg.Broker.Connect(ctx, s.Subscription)
}

func (s *subscriber) fetch(ctx, work context.Context, session Session) error {
	deliver := func(d Delivery) { s.dispatch(work, &d) }
	for ctx.Err() == nil {
		pause := s.detector.pause.Load()
		free, after := s.window.capacity(pause)
		if s.DeadLetters {
			if s.replay.left <= 0 {
				return errReplayEnded
			}
			free = min(free, s.replay.left)
		}
		if free == 0 {
			s.awaitCapacity(ctx, pause, after)
		} else if err := session.Fetch(ctx, free, deliver); err == io.EOF && s.DeadLetters { //nolint:errorlint // a wrapped EOF is a broken connection
			return errReplayEnded
		} else if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// awaitFetchEnd must precede a release. An open fetch would receive the message again, which uses up its
// deliveries and puts it behind later messages of its key.
func (s *subscriber) awaitFetchEnd() {
	select {
	case <-s.fetchEnded:
	case <-s.completionDeadline.Done():
	case <-time.After(fetchEndTimeout):
		s.endFetch()
	}
}

func (s *subscriber) awaitCapacity(ctx context.Context, p *pause, nextProbe time.Duration) {
	var probe <-chan time.Time
	if nextProbe > 0 {
		probe = time.After(nextProbe)
	}
	select {
	case <-s.window.changed:
	case <-p.ended():
	case <-probe:
	case <-ctx.Done():
	}
}

func (s *subscriber) newJob(d *Delivery) *job {
	j := &job{subscriber: s, Delivery: *d, dueAt: time.Now(), readyTick: s.detector.tick()}
	j.arrival = j.readyTick
	m, arrival := &j.Message, &j.state.Message
	arrival.Count, arrival.Limit, arrival.Tombstone = d.Count, d.Limit, m.Tombstone
	if s.Parked || s.DeadLetters {
		m.Topic = cmp.Or(m.Header(HeaderTopic), s.settings.Topic)
		arrival.CrashCopy = m.Header(HeaderReason) == string(ReasonCrashed)
	}
	if s.DeadLetters {
		arrival.Origin, arrival.Unselected = delivery.DeadLetters, !s.replay.selects(m)
		arrival.Headerless = m.Header(HeaderIdentity) == ""
	}
	if header := m.Header(HeaderIdentity); header != "" && !s.Parked { // a person may have moved a dead letter to the source
		arrival.DeadAttempt = deadAttempt(header)
	}
	if s.Parked {
		arrival.Origin, arrival.UnreadCopy = delivery.Parking, m.Header(HeaderUnread) != ""
		if ms, err := strconv.ParseInt(m.Header(HeaderRetryAt), 10, 64); err == nil {
			arrival.RetryAt = delivery.UnixMilli(ms) // by another machine's clock, so the wait has a limit
			j.dueAt = j.dueAt.Add(min(max(time.UnixMilli(ms).Sub(j.dueAt), 0), s.cfg.ParkDelay))
		}
	}
	j.OrderKey = cmp.Or(j.OrderKey, m.Header(HeaderOrderKey))
	if s.gate.arrive(j); s.gate.closed.Load() { // the job calls OrderKey later, if at all
		j.place.keyUnknown = s.cfg.OrderKey != nil && !arrival.MovesUnread()
		return j
	}
	if s.cfg.OrderKey != nil {
		s.keyStart.Store(new(time.Now()))
		defer s.keyStart.Store(nil)
	}
	key, err := callOr(m, j.log, "OrderKey", s.cfg.OrderKey, j.OrderKey)
	j.OrderKey, j.place.keyUnknown = key, err != nil
	return j
}

func (s *subscriber) dispatch(work context.Context, d *Delivery) {
	s.stats.received.Add(1)
	if s.Parked {
		s.received.Add(1)
	}
	j := s.newJob(d)
	if s.DeadLetters && !j.state.PutsBack() {
		s.replay.left--
	}
	held := s.window.add(j)

	// Every unacknowledged message needs a goroutine. Goroutines are reused, to avoid growing a new
	// stack for each message.
	if held > s.workerCount {
		s.workerCount++
		s.workers.Go(func() {
			for j := range s.queue {
				j.run(work)
				s.window.remove(j)
				s.jobs.Done()
			}
		})
	}
	s.jobs.Add(1)
	s.queue <- j
}

// callBroker runs one broker operation, even during shutdown, and logs a failure.
func (s *subscriber) callBroker(ctx context.Context, log func() *slog.Logger, operation string, fn func(context.Context) error) error {
	ctx, cancel := s.brokerDeadline.Detach(ctx, brokerTimeout)
	defer cancel()
	return s.report(ctx, log, operation, fn(ctx))
}

func (s *subscriber) report(ctx context.Context, log func() *slog.Logger, operation string, err error) error {
	if err != nil && !errors.Is(err, ErrTooLarge) {
		s.stats.brokerErrors.Add(1)
		log().WarnContext(ctx, "warifu: broker operation failed", "operation", operation, "error", err)
	}
	return err
}
