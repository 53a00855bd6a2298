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
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/testseed"
	"github.com/warifu/warifu/storage/storetime"
)

// wall is a clock that is set while others read it; its monotonic part is that of
// the bubble.
type wall struct {
	mu    sync.Mutex
	ahead time.Duration
}

func (w *wall) jump(by time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ahead += by
}

func (w *wall) now() claim.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return claim.FromTime(time.Now().Add(w.ahead))
}

// timed is a model with the time of the drivers: held while it runs back, and
// suspect while it has jumped ahead.
type timed struct {
	*storagetest.Model
	time *storetime.Clock
	wall *wall
}

func newTimed(w *wall) *timed {
	began := time.Now()
	s := &timed{time: storetime.New(func() time.Duration { return time.Since(began) }), wall: w}
	s.Model = storagetest.NewModel(s.now, grace)
	return s
}

func (s *timed) now() time.Time {
	now, _ := s.time.Read(s.wall.now())
	return now.Std()
}

func (s *timed) Sweep(ctx context.Context, step storage.Sweep) (storage.Swept, error) {
	if _, suspect := s.time.Read(s.wall.now()); suspect {
		return storage.Swept{}, storage.ErrClockSuspect
	}
	return s.Model.Sweep(ctx, step)
}

func (s *timed) Stats(ctx context.Context) (storage.Stats, error) {
	stats, err := s.Model.Stats(ctx)
	_, stats.ClockSuspect = s.time.Read(s.wall.now())
	return stats, err
}

// delivered is one event, as whoever was granted it knows it.
type delivered struct {
	id      string
	attempt byte
	expires claim.Time // by the answer to its grant or completion
}

// simulation is a day and a third of claims, of their redeliveries, and of two
// sweepers, under a clock that jumps.
type simulation struct {
	t        *testing.T
	rand     *rand.Rand
	wall     *wall
	store    *timed
	granted  int
	repeated int // answered as what they are
}

const (
	simulated = 33 * time.Hour
	// calm is for how long the clock is right at the end. A jump lets everything
	// expire at once: whether a sweep has fallen behind cannot be said just then.
	calm = 4 * time.Hour
)

// TestThirtyThreeHours: under a clock that steps back and ahead, no event is
// granted twice before it has expired, everything expired is deleted, and nothing
// else.
func TestThirtyThreeHours(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	every, period := 20*time.Minute, 20*time.Minute // coarse: the same 33 hours, and as many jumps
	if soak() {
		every, period = 15*time.Second, 30*time.Second
	}
	synctest.Test(t, func(t *testing.T) {
		w := &wall{}
		sim := &simulation{t: t, rand: rand.New(rand.NewPCG(seed, 1)), wall: w, store: newTimed(w)}
		reg := storagetest.NewRegistryModel(sim.store.now)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		var sweepers [2]*sweep.Sweeper
		for i := range sweepers {
			s, err := sweep.New(sweep.Config{
				Store: sim.store, Registry: reg, Owner: fmt.Sprint("server-", i), Clock: time.Now, Pause: wait,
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
		wg.Go(func() { sim.clocks(ctx) })
		sim.events(every)
		cancel()
		wg.Wait()
		sim.settle(sweepers[:], period)
	})
}

func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// clocks makes the wall clock jump, about once an hour until it is calm: back and
// ahead, for seconds and for good.
func (s *simulation) clocks(ctx context.Context) {
	jumps := []struct{ by, lasts time.Duration }{ // lasts 0: for good
		{10 * 365 * 24 * time.Hour, 5 * time.Second}, {-30 * time.Minute, 0}, {3 * time.Hour, 0},
		{-24 * time.Hour, 10 * time.Minute}, {50 * time.Minute, 0}, {3 * time.Hour, 5 * time.Minute}, {-time.Second, 0},
	}
	began := time.Now()
	for i := 0; ; i++ {
		j := jumps[i%len(jumps)]
		if wait(ctx, time.Duration(30+s.rand.IntN(60))*time.Minute) != nil || time.Since(began) > simulated-calm {
			return
		}
		s.wall.jump(j.by)
		if j.lasts > 0 {
			_ = wait(ctx, j.lasts)
			s.wall.jump(-j.by)
		}
	}
}

// events delivers a new event at every interval, and each again a few times
// within its retention and after it.
func (s *simulation) events(every time.Duration) {
	r := rand.New(rand.NewPCG(7, 7))
	began := time.Now()
	var waiting []*delivered
	for n := 0; time.Since(began) < simulated; n++ {
		waiting = append(waiting, &delivered{id: fmt.Sprint("event-", n)})
		s.deliver(waiting[len(waiting)-1])
		for range 2 {
			if e := waiting[r.IntN(len(waiting))]; len(waiting) > 1 {
				s.deliver(e)
			}
		}
		if len(waiting) > 200 { // its upstream has given it up
			waiting = waiting[1:]
		}
		time.Sleep(every)
	}
}

// deliver claims an event with a new attempt, and completes what it is granted,
// most of the time.
func (s *simulation) deliver(e *delivered) {
	e.attempt++
	req := request(e.id, e.attempt)
	decision, f, err := decided(s.t.Context(), s.store, &req)
	if err != nil {
		s.t.Fatal(err)
	}
	if decision != claim.Granted {
		s.repeated++
		return
	}
	s.granted++
	if f.Now < e.expires {
		s.t.Fatalf("%s is granted at %v, and was remembered until %v", e.id, f.Now.Std(), e.expires.Std())
	}
	if e.attempt%5 == 4 {
		return // it dies: the lease lapses, and its redelivery takes over
	}
	found, err := s.store.Transition(s.t.Context(), []claim.Transition{{
		Kind: claim.Complete, Key: req.Key, Attempt: req.Attempt, Fence: f.Record.Fence, Completion: &claim.Completion{Outcome: claim.Succeeded},
	}})
	if err != nil || !found[0].Applied {
		s.t.Fatalf("complete %s: %+v, %v", e.id, found, err)
	}
	e.expires = found[0].Record.ExpiresAt
}

// settle: once all is expired, by a clock that is believed, everything goes, and
// the sweepers have counted it.
func (s *simulation) settle(sweepers []*sweep.Sweeper, period time.Duration) {
	s.t.Helper()
	left := s.live()
	if most := 2 * left; left == 0 || s.keys() > most {
		s.t.Errorf("%d keys are stored, %d of them live: it fell behind", s.keys(), left)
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
			s.t.Errorf("%+v", c)
		}
	}
	if n := s.keys(); n != 0 {
		s.t.Errorf("%d keys are left for ever", n)
	}
	s.t.Logf("%d granted, %d repeated; %d looked at, %d deleted", s.granted, s.repeated, looked, deleted)
	if s.granted == 0 || s.repeated == 0 || deleted == 0 {
		s.t.Error("nothing happened")
	}
}

// live is how many records have not expired, or wait for the end of their grace.
func (s *simulation) live() (n int) {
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

func (s *simulation) keys() (n int) {
	_ = s.store.Scan(s.t.Context(), func(claim.Key) error { n++; return nil })
	return n
}
