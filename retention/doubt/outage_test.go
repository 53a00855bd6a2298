package doubt_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// onPause has f called with each wait between looks, and how many there were.
func onPause(f func(n int)) func(*doubt.Config) {
	return func(c *doubt.Config) {
		pause, n := c.Pause, 0
		c.Pause = func(ctx context.Context, d time.Duration) error {
			if d >= doubt.PeriodDefault { // and not one between two tries of a change
				n++
				f(n)
			}
			return pause(ctx, d)
		}
	}
}

// TestFindingsAway: while no finding can be written claims are put in doubt without
// waiting for each of theirs, and all are there in the end.
func TestFindingsAway(t *testing.T) {
	t.Parallel()
	const consumers = 40
	w := newWorld(t)
	var reqs []claim.Request
	for i := range consumers {
		req := request("e", hold)
		req.Key.Consumer = fmt.Sprint("c", i)
		reqs = append(reqs, req)
	}
	w.claim(t, reqs...)
	w.clock.Advance(lease)
	w.registry.findings = storage.ErrUnavailable
	put, began := 0, w.clock.Now()
	w.watch(t, 200, func(c *doubt.Config) {
		c.OnPut = func(_ claim.TenantID, n int64) {
			if put += int(n); put == consumers && w.clock.Now().Sub(began) > 10*time.Second {
				t.Errorf("it took %v", w.clock.Now().Sub(began))
			}
		}
	}, onPause(func(n int) {
		if n != 20 {
			return
		}
		if rests := int(w.clock.Now().Sub(began) / (5 * time.Second)); w.registry.tries > 5*(rests+1) {
			t.Errorf("in %v it tried %d times to write a finding", w.clock.Now().Sub(began), w.registry.tries)
		}
		w.registry.findings = nil
	}))
	if n := len(w.findings(t, "in_doubt")); put != consumers || n != consumers {
		t.Errorf("%d are in doubt, with %d findings", put, n)
	}
}

// TestFindingBesideFailure: a shard that fails with every look keeps no finding from
// being written.
func TestFindingBesideFailure(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.claim(t, request("e", hold))
	w.clock.Advance(lease)
	w.registry.findings = storage.ErrDamaged
	found := 0
	w.watch(t, 4, onPause(func(n int) {
		if w.registry.findings = nil; n == 1 {
			w.store.lapsed = storage.ErrUnavailable
		}
		found = len(w.findings(t, "in_doubt"))
	}))
	if found != 1 {
		t.Error("the finding waits for the shard")
	}
}

// TestOutboxAway: rows that cannot be freed do not keep a look waiting one by one, and
// are free in the end.
func TestOutboxAway(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	looks := 0
	w.watch(t, 60, w.withCourier, onPause(func(int) {
		switch looks++; {
		case looks <= 8:
			w.claim(t, request(fmt.Sprint("e", looks), hold))
			w.clock.Advance(lease)
		case len(w.courier.batches) > 0:
			if len(w.courier.batches) < 5 {
				t.Errorf("%d batches", len(w.courier.batches))
			}
			w.courier.settle(nil)
			w.registry.jobs, w.registry.jobTries = storage.ErrUnavailable, 0
		case w.registry.jobs != nil:
			if w.registry.jobTries != 5 { // of one change
				t.Errorf("%d tries", w.registry.jobTries)
			}
			w.registry.jobs = nil
		}
	}))
	if n := w.full(t); n != 0 || w.registry.jobs != nil {
		t.Errorf("%d rows wait", n)
	}
}

// TestComesBack: a shard that was another's meanwhile, and whose outbox cannot be read
// at once, is told of later.
func TestComesBack(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	told := 0
	w.watch(t, 6, w.withCourier, onPause(func(n int) {
		if n != 2 {
			return
		}
		w.claim(t, request("e", hold))
		w.clock.Advance(time.Minute) // the lease of the record, and that of the shard
		w.watch(t, 1, w.withCourier, func(c *doubt.Config) { c.Owner = "server-2" })
		told = len(w.courier.seen)
		w.registry.lists = 3 // one for each shard
	}))
	if told != 1 || len(w.courier.seen) != 2 || w.registry.lists != 0 {
		t.Errorf("it was told %d times, and %d in all", told, len(w.courier.seen))
	}
}

// TestSpoiltRow: a row of the outbox that cannot be read is left alone, and holds up
// nothing.
func TestSpoiltRow(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	spoil := func(states ...registry.JobState) {
		page, err := w.registry.Jobs(t.Context(), registry.JobQuery{Scope: registry.Platform(), States: states, Limit: registry.PageMax})
		if err != nil || len(page.Jobs) == 0 {
			t.Fatal(page, err)
		}
		for _, j := range page.Jobs {
			text, err := j.ID.MarshalText()
			if err != nil {
				t.Fatal(err)
			}
			w.registry.Registry.(*storagetest.RegistryModel).Scribble(registry.Ref{Kind: registry.KindJob, Name: string(text)}, "{")
		}
	}
	keys := []claim.Key{}
	claims := func() {
		for range 6 { // some for each shard
			req := request(fmt.Sprint("e", len(keys)), hold)
			keys = append(keys, req.Key)
			w.claim(t, req)
		}
		w.clock.Advance(lease)
	}
	claims()
	w.watch(t, 3, w.withCourier)
	spoil(registry.JobRunning)
	claims()
	looks := 0
	m := w.watch(t, 12, w.withCourier, onPause(func(int) {
		switch looks++; looks {
		case 3:
			spoil(registry.JobRunning)
			claims()
		case 5:
			w.courier.settle(nil)
		}
	}))
	for _, k := range keys {
		w.want(t, k, claim.InDoubt)
	}
	if c := m.Counters(); len(w.courier.seen) != len(keys) || c.Failures > 9 {
		t.Errorf("it was told of %d; counters are %+v", len(w.courier.seen), c)
	}
}

// hanging is a registry that answers nothing once it hangs.
type hanging struct {
	*storagetest.RegistryModel
	hangs bool
}

func (h *hanging) hang(ctx context.Context) error {
	if !h.hangs {
		return nil
	}
	<-ctx.Done()
	return storage.ErrUnavailable
}

func (h *hanging) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if err := h.hang(ctx); err != nil {
		return registry.Applied{}, err
	}
	return h.RegistryModel.Apply(ctx, c)
}

func (h *hanging) SaveCursor(ctx context.Context, name string, fence claim.Fence, cursor []byte) (bool, error) {
	if err := h.hang(ctx); err != nil {
		return false, err
	}
	return h.RegistryModel.SaveCursor(ctx, name, fence, cursor)
}

// TestEnds: a monitor that is told to end does so before long, whatever the registry
// does.
func TestEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clock := storagetest.NewClock(storagetest.Start)
		reg := &hanging{RegistryModel: storagetest.NewRegistryModel(clock.Now)}
		w := newWorldOn(t, clock, storagetest.NewModel(clock.Now, time.Hour), reg)
		w.claim(t, request("e", hold))
		clock.Advance(lease)
		w.registry.findings = errors.New("not now")
		var told time.Time
		w.watch(t, 2, onPause(func(n int) {
			if n == 2 {
				w.registry.findings, reg.hangs, told = nil, true, time.Now()
			}
		}))
		if took := time.Since(told); took < time.Second || took > 11*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}
