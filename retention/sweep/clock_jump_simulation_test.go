package sweep_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storetime"
)

// wallClock is synctest's clock plus an offset, which can jump while other goroutines read it.
type wallClock struct {
	mu    sync.Mutex
	ahead time.Duration
}

func (w *wallClock) jump(by time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ahead += by
}

func (w *wallClock) now() claim.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return claim.FromTime(time.Now().Add(w.ahead))
}

// clockGuardedStore is the in-memory store with the clock guard of the real drivers: store time
// never runs backward, and is suspect after a jump.
type clockGuardedStore struct {
	*storagetest.Model
	time *storetime.Clock
	wall *wallClock
}

func newClockGuardedStore(w *wallClock) *clockGuardedStore {
	start := time.Now()
	s := &clockGuardedStore{time: storetime.New(func() time.Duration { return time.Since(start) }), wall: w}
	s.Model = storagetest.NewModel(s.now, grace)
	return s
}

func (s *clockGuardedStore) now() time.Time {
	now, _ := s.time.Read(s.wall.now())
	return now.Std()
}

func (s *clockGuardedStore) Sweep(ctx context.Context, step storage.Sweep) (storage.Swept, error) {
	if _, suspect := s.time.Read(s.wall.now()); suspect {
		return storage.Swept{}, storage.ErrClockSuspect
	}
	return s.Model.Sweep(ctx, step)
}

func (s *clockGuardedStore) Stats(ctx context.Context) (storage.Stats, error) {
	stats, err := s.Model.Stats(ctx)
	_, stats.ClockSuspect = s.time.Read(s.wall.now())
	return stats, err
}

// simEvent is one event, as its consumer knows it.
type simEvent struct {
	id      string
	attempt byte
	expires claim.Time // from the response to its last completion
}

// simulation runs 33 virtual hours of claims, redeliveries and two sweepers, under a
// clock that jumps.
type simulation struct {
	t        *testing.T
	rand     *rand.Rand
	wall     *wallClock
	store    *clockGuardedStore
	granted  int
	repeated int // deliveries that were not granted
}

const (
	simulated = 33 * time.Hour
	// calmPeriod is the final period without jumps. A jump can expire everything at once, so
	// the test cannot judge the sweep's lag right after one.
	calmPeriod = 4 * time.Hour
)

// simulation.deliver checks each grant against the previous record's expiry. checkAllSwept checks
// that the sweepers kept up, and delete every record in the end.
func TestNoEventIsRegrantedEarlyWhileTheClockJumps(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	eventInterval, period := 20*time.Minute, 20*time.Minute // coarse: the same 33 hours, and as many jumps
	if soak() {
		eventInterval, period = 15*time.Second, 30*time.Second
	}
	synctest.Test(t, func(t *testing.T) {
		w := &wallClock{}
		sim := &simulation{t: t, rand: rand.New(rand.NewPCG(seed, 1)), wall: w, store: newClockGuardedStore(w)}
		reg := storagetest.NewRegistryModel(sim.store.now)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		var sweepers [2]*sweep.Sweeper
		for i := range sweepers {
			s, err := sweep.New(sweep.Config{
				Store: sim.store, Registry: reg, Owner: fmt.Sprint("server-", i), Clock: time.Now, Pause: sleepContext,
				Period: period, Window: time.Hour, Busy: func() bool { return time.Now().Minute()%3 == 0 },
			})
			if err != nil {
				t.Fatal(err)
			}
			sweepers[i] = s
			wg.Go(func() {
				if err := s.Run(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Go(func() { sim.jumpClock(ctx) })
		sim.deliverEvents(eventInterval)
		cancel()
		wg.Wait()
		sim.checkAllSwept(sweepers[:], period)
	})
}

func sleepContext(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// jumpClock makes the wall clock jump about once an hour until the calm period, in both
// directions, briefly or permanently.
func (s *simulation) jumpClock(ctx context.Context) {
	jumps := []struct{ by, lasts time.Duration }{ // lasts 0 means permanent
		{10 * 365 * 24 * time.Hour, 5 * time.Second}, {-30 * time.Minute, 0}, {3 * time.Hour, 0},
		{-24 * time.Hour, 10 * time.Minute}, {50 * time.Minute, 0}, {3 * time.Hour, 5 * time.Minute}, {-time.Second, 0},
	}
	start := time.Now()
	for i := 0; ; i++ {
		j := jumps[i%len(jumps)]
		if sleepContext(ctx, time.Duration(30+s.rand.IntN(60))*time.Minute) != nil || time.Since(start) > simulated-calmPeriod {
			return
		}
		s.wall.jump(j.by)
		if j.lasts > 0 {
			_ = sleepContext(ctx, j.lasts)
			s.wall.jump(-j.by)
		}
	}
}

// deliverEvents delivers a new event at every interval, and each again a few times
// within its retention and after it.
func (s *simulation) deliverEvents(every time.Duration) {
	r := rand.New(rand.NewPCG(7, 7))
	start := time.Now()
	var waiting []*simEvent
	for n := 0; time.Since(start) < simulated; n++ {
		waiting = append(waiting, &simEvent{id: fmt.Sprint("event-", n)})
		s.deliver(waiting[len(waiting)-1])
		for range 2 {
			if e := waiting[r.IntN(len(waiting))]; len(waiting) > 1 {
				s.deliver(e)
			}
		}
		if len(waiting) > 200 { // the broker stops redelivering the oldest
			waiting = waiting[1:]
		}
		time.Sleep(every)
	}
}

// deliver claims an event with a new attempt, and completes most grants.
func (s *simulation) deliver(e *simEvent) {
	e.attempt++
	req := request(e.id, e.attempt)
	decision, f, err := decideClaim(s.t.Context(), s.store, &req)
	if err != nil {
		s.t.Fatal(err)
	}
	if decision != claim.Granted {
		s.repeated++
		return
	}
	s.granted++
	if f.Now < e.expires {
		s.t.Fatalf("%s was granted again at %v, before its record expired at %v", e.id, f.Now.Std(), e.expires.Std())
	}
	if e.attempt%5 == 4 {
		return // the worker crashes, so a redelivery takes over
	}
	found, err := s.store.Transition(s.t.Context(), []claim.Transition{{
		Kind: claim.Complete, Key: req.Key, Attempt: req.Attempt, Fence: f.Record.Fence, Completion: &claim.Completion{Outcome: claim.Succeeded},
	}})
	if err != nil || !found[0].Applied {
		s.t.Fatalf("complete %s = %+v, %v; want it applied", e.id, found, err)
	}
	e.expires = found[0].Record.ExpiresAt
}

// checkAllSwept checks that the sweep kept up, and that a last pass deletes every record once all have expired.
func (s *simulation) checkAllSwept(sweepers []*sweep.Sweeper, period time.Duration) {
	s.t.Helper()
	left := s.countLive()
	if most := 2 * left; left == 0 || s.countKeys() > most {
		s.t.Errorf("%d keys are stored and %d are live, want some live and at most twice as many stored", s.countKeys(), left)
	}
	time.Sleep(48 * time.Hour)
	var looked, deleted int64
	for i, sw := range sweepers {
		if _, err := sw.RunOnce(s.t.Context()); err != nil && !errors.Is(err, storage.ErrClockSuspect) {
			s.t.Error(err)
		}
		c := sw.Counters()
		looked, deleted = looked+c.Looked, deleted+c.Deleted
		if c.Lag > period || c.Deleted == 0 && i == 0 {
			s.t.Errorf("counters = %+v, want a lag of at most one period, and deletions by the first sweeper", c)
		}
	}
	if n := s.countKeys(); n != 0 {
		s.t.Errorf("%d keys are left after all expired, want 0", n)
	}
	s.t.Logf("%d granted, %d repeated; %d scanned, %d deleted", s.granted, s.repeated, looked, deleted)
	if s.granted == 0 || s.repeated == 0 || deleted == 0 {
		s.t.Error("want at least one grant, one duplicate and one deletion")
	}
}

// countLive counts the records that have not expired or are still in their grace period.
func (s *simulation) countLive() (n int) {
	now := claim.FromTime(s.store.now())
	_ = s.store.Scan(s.t.Context(), func(k claim.Key) error {
		found, err := s.store.Get(s.t.Context(), []claim.Key{k})
		if err == nil && !found[0].Record.Sweepable(now, grace) {
			n++
		}
		return err
	})
	return n
}

func (s *simulation) countKeys() (n int) {
	_ = s.store.Scan(s.t.Context(), func(claim.Key) error { n++; return nil })
	return n
}
