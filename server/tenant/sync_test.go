package tenant

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// A Syncer polls the registry, the store of tenants and keys, with Load: once a second in these
// tests. Refresh forces a Load. Seen saves the times at which keys were last used.

// slowRegistry wraps the model registry with injectable delays and errors.
type slowRegistry struct {
	*storagetest.RegistryModel
	mu struct {
		sync.Mutex
		delayBeforeRead, delayAfterRead time.Duration // within a Load
		loadErr                         error
		loads                           int
		seen                            []map[string]claim.Time
		seenErr                         error
		auditErr                        error
		auditDelay                      time.Duration
	}
}

func (s *slowRegistry) withLock(edit func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	edit()
}

// seenCalls returns the argument of each successful Seen call.
func (s *slowRegistry) seenCalls() []map[string]claim.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.seen)
}

func (s *slowRegistry) loadCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.loads
}

func sleepContext(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

func (s *slowRegistry) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	s.mu.Lock()
	s.mu.loads++
	before, after, loadErr := s.mu.delayBeforeRead, s.mu.delayAfterRead, s.mu.loadErr
	s.mu.Unlock()
	if err := sleepContext(ctx, before); err != nil {
		return registry.Changes{}, err
	}
	c, err := s.RegistryModel.Load(ctx, since)
	if sleepErr := sleepContext(ctx, after); sleepErr != nil {
		return registry.Changes{}, sleepErr
	}
	if loadErr != nil {
		return registry.Changes{}, loadErr
	}
	return c, err
}

func (s *slowRegistry) Audit(ctx context.Context, q registry.AuditQuery) (registry.AuditPage, error) {
	s.mu.Lock()
	delay, auditErr := s.mu.auditDelay, s.mu.auditErr
	s.mu.Unlock()
	if err := sleepContext(ctx, delay); err != nil {
		return registry.AuditPage{}, err
	}
	if auditErr != nil {
		return registry.AuditPage{}, auditErr
	}
	return s.RegistryModel.Audit(ctx, q)
}

func (s *slowRegistry) Seen(_ context.Context, used map[string]claim.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.seenErr != nil {
		return s.mu.seenErr
	}
	s.mu.seen = append(s.mu.seen, maps.Clone(used))
	return nil
}

// syncFixture is a running Syncer, which loads the registry into a Directory, in virtual time.
type syncFixture struct {
	*testing.T
	registry *slowRegistry
	dir      *Directory
	sync     *Syncer
	log      bytes.Buffer
	stop     func()
	changes  byte
	frozenAt atomic.Pointer[time.Time]
}

// freezeStoreTime has the effect of a database clock that steps back.
func (w *syncFixture) freezeStoreTime() { w.frozenAt.Store(new(time.Now())) }

func (w *syncFixture) storeTime() time.Time {
	if at := w.frozenAt.Load(); at != nil {
		return *at
	}
	return time.Now()
}

// withSyncer runs f while a Syncer runs. edit may change its configuration first.
func withSyncer(t *testing.T, edit func(*syncFixture, *SyncConfig), f func(*syncFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &syncFixture{T: t, dir: NewDirectory(&Table{})}
		w.registry = &slowRegistry{RegistryModel: storagetest.NewRegistryModel(w.storeTime)}
		cfg := SyncConfig{
			Registry: w.registry, Directory: w.dir, Clock: time.Now, Rand: func() float64 { return 0.5 },
			Logger: slog.New(slog.NewTextHandler(&w.log, nil)),
		}
		if edit != nil {
			edit(w, &cfg)
		}
		var err error
		if w.sync, err = NewSyncer(cfg); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var run sync.WaitGroup
		run.Go(func() {
			if err := w.sync.Run(ctx); err != nil {
				t.Errorf("Run: %v", err)
			}
		})
		w.stop = func() { cancel(); run.Wait() }
		defer w.stop()
		f(w)
	})
}

func (w *syncFixture) apply(c registry.Change) {
	w.Helper()
	w.changes++
	c.ID = registry.ID{w.changes}
	c.Audit = []registry.AuditEntry{{Actor: "test", Action: "test"}}
	if _, err := w.registry.Apply(w.Context(), c); err != nil {
		w.Fatal(err)
	}
}

// addShop stores the tenant "shop" with one key, and returns the key's text and row.
func (w *syncFixture) addShop() (string, registry.Key) {
	w.Helper()
	text, key := newKeyRow(1, "claim")
	w.apply(registry.Change{
		Tenants: []registry.Write[registry.Tenant]{registry.Put(tenantRow(1, "shop", active))},
		Keys:    []registry.Write[registry.Key]{registry.Put(key)},
	})
	key.Version = 1
	return text, key
}

func (w *syncFixture) revoke(key registry.Key) {
	w.Helper()
	key.Revoked = claim.FromTime(time.Now())
	w.apply(registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(key)}})
}

func (w *syncFixture) accepts(text string) bool {
	_, ok := w.dir.Authenticate(text, time.Now())
	return ok
}

// wait advances virtual time and lets every goroutine finish what is due.
func (w *syncFixture) wait(d time.Duration) {
	w.Helper()
	if err := sleepContext(w.Context(), d); err != nil {
		w.Fatal(err)
	}
	synctest.Wait()
}

// The test uses the longest interval and the slowest allowed Loads, at every phase.
func TestRevokedKeyIsRefusedWithin5s(t *testing.T) {
	t.Parallel()
	slowest := LoadTimeout - time.Millisecond
	for _, split := range []time.Duration{0, slowest / 2, slowest} {
		for phase := range 25 {
			t.Run(fmt.Sprintf("%v/%d", split, phase), func(t *testing.T) {
				t.Parallel()
				withSyncer(t, func(_ *syncFixture, cfg *SyncConfig) {
					cfg.Interval, cfg.Rand = IntervalMax, func() float64 { return 0.999 }
				}, func(w *syncFixture) {
					text, key := w.addShop()
					w.registry.withLock(func() {
						w.registry.mu.delayBeforeRead, w.registry.mu.delayAfterRead, w.registry.mu.auditDelay = split, slowest-split, historyTimeout
					})
					if err := w.sync.Refresh(w.Context()); err != nil || !w.accepts(text) {
						t.Fatalf("Refresh = %v, key accepted = %v; want nil and true", err, w.accepts(text))
					}
					w.wait(10*time.Second + time.Duration(phase)*100*time.Millisecond)
					w.revoke(key)
					w.wait(5 * time.Second)
					if w.accepts(text) {
						t.Error("the revoked key is still accepted after 5 s")
					}
				})
			})
		}
	}
}

func TestConcurrentRefreshesShareOneLoadThatStartsAfterThem(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		text, key := w.addShop()
		if err := w.sync.Refresh(w.Context()); err != nil || !w.accepts(text) {
			t.Fatalf("Refresh = %v, key accepted = %v; want nil and true", err, w.accepts(text))
		}
		// A Load that has already read the registry must not satisfy a Refresh.
		w.registry.withLock(func() { w.registry.mu.delayAfterRead = time.Second / 2 })
		w.wait(1250 * time.Millisecond)
		w.registry.withLock(func() { w.registry.mu.loads = 0 })
		w.revoke(key)
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() {
				if err := w.sync.Refresh(w.Context()); err != nil || w.accepts(text) {
					t.Errorf("Refresh = %v, revoked key accepted = %v; want nil and false", err, w.accepts(text))
				}
			})
		}
		all.Wait()
		if n := w.registry.loadCount(); n != 1 {
			t.Errorf("%d Loads for 100 callers, want 1", n)
		}
	})
}

func TestRefreshFailsOnALoadErrorADeadlineOrShutdown(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		w.registry.withLock(func() { w.registry.mu.loadErr = storage.ErrUnavailable })
		if err := w.sync.Refresh(w.Context()); !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("with a failing Load: Refresh = %v, want ErrUnavailable", err)
		}
		w.registry.withLock(func() { w.registry.mu.delayBeforeRead = time.Hour })
		short, cancel := context.WithTimeout(w.Context(), time.Millisecond)
		defer cancel()
		w.wait(time.Second)
		if err := w.sync.Refresh(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with a short deadline: Refresh = %v, want DeadlineExceeded", err)
		}
		ended := make(chan error, 1)
		go func() { ended <- w.sync.Refresh(w.Context()) }()
		synctest.Wait()
		w.stop()
		if err := <-ended; !errors.Is(err, ErrStopped) {
			t.Errorf("during shutdown: Refresh = %v, want ErrStopped", err)
		}
		if err := w.sync.Refresh(w.Context()); !errors.Is(err, ErrStopped) {
			t.Errorf("after shutdown: Refresh = %v, want ErrStopped", err)
		}
		if err := w.sync.Run(w.Context()); err == nil {
			t.Error("the second Run returned nil, want an error")
		}
	})
}

// Failures are counted and logged once per outage. Age reports how old the table is.
func TestFailedLoadsKeepTheLastTableInEffect(t *testing.T) {
	t.Parallel()
	withSyncer(t, func(w *syncFixture, _ *SyncConfig) { w.registry.mu.loadErr = storage.ErrUnavailable }, func(w *syncFixture) {
		text, key := w.addShop()
		w.wait(4500 * time.Millisecond)
		// Loads ran at 0, 1, 2, 3 and 4 s. The next one, at 5 s, succeeds.
		if s := w.sync.Stats(); !errors.Is(w.sync.Ready(), ErrNotLoaded) || w.sync.Age() != 4500*time.Millisecond || s.LoadFailures != 5 || s.Loads != 5 {
			t.Errorf("before the first success: Ready = %v, Age = %v, stats = %+v; want ErrNotLoaded, 4.5s and 5 failed Loads", w.sync.Ready(), w.sync.Age(), s)
		}
		w.registry.withLock(func() { w.registry.mu.loadErr = nil })
		w.wait(time.Second)
		if s := w.sync.Stats(); w.sync.Ready() != nil || !w.accepts(text) || w.sync.Age() != 500*time.Millisecond || s.Revision != 1 {
			t.Errorf("after the first success: Ready = %v, accepted = %v, Age = %v, stats = %+v; want nil, true, 500ms and revision 1", w.sync.Ready(), w.accepts(text), w.sync.Age(), s)
		}
		w.registry.withLock(func() { w.registry.mu.loadErr = storage.ErrUnavailable })
		w.revoke(key)
		w.wait(time.Minute)
		if !w.accepts(text) || w.sync.Ready() != nil || w.sync.Age() != time.Minute+500*time.Millisecond {
			t.Errorf("during the outage: accepted = %v, Ready = %v, Age = %v; want true, nil and 1m0.5s", w.accepts(text), w.sync.Ready(), w.sync.Age())
		}
		w.registry.withLock(func() { w.registry.mu.loadErr = nil })
		w.wait(time.Second)
		if w.accepts(text) {
			t.Error("the revoked key is still accepted after the outage")
		}
		w.stop()
		if n := strings.Count(w.log.String(), "cannot reload tenants and keys"); n != 2 || strings.Count(w.log.String(), "up to date again") != 2 {
			t.Errorf("%d failure lines, want one failure and one recovery for each of two outages:\n%s", n, &w.log)
		}
	})
}

// A Load takes 9 s, so the timeouts of 2, 4 and 8 s fail and the fourth try succeeds.
func TestLoadTimeoutDoublesUntilALoadSucceedsAndThenResets(t *testing.T) {
	t.Parallel()
	withSyncer(t, func(w *syncFixture, _ *SyncConfig) { w.registry.mu.delayBeforeRead = 9 * time.Second }, func(w *syncFixture) {
		text, _ := w.addShop()
		w.wait((2 + 4 + 8 + 9 + 1) * time.Second)
		if s := w.sync.Stats(); !w.accepts(text) || s.LoadFailures != 3 || w.sync.Age() != 10*time.Second { // Age counts from the Load's start
			t.Errorf("accepted = %v, Age = %v, stats = %+v; want true, 10s and 3 failures", w.accepts(text), w.sync.Age(), s)
		}
		w.wait(LoadTimeout)
		if s := w.sync.Stats(); s.LoadFailures != 4 {
			t.Errorf("the next Load did not time out after %v: stats = %+v, want 4 failures", LoadTimeout, s)
		}
	})
}

func TestOnChangeRunsOncePerChangeBeforeItTakesEffect(t *testing.T) {
	t.Parallel()
	var revisions []registry.Revision
	withSyncer(t, func(w *syncFixture, cfg *SyncConfig) {
		cfg.OnChange = func(c *registry.Changes) {
			revisions = append(revisions, c.Revision)
			for _, row := range c.Tenants {
				if _, found := w.dir.Tenant(row.Name); found {
					w.Errorf("tenant %q is in effect before OnChange has run", row.Name)
				}
			}
		}
	}, func(w *syncFixture) {
		w.wait(5 * time.Second)
		w.addShop()
		w.wait(5 * time.Second)
		w.stop()
		// Revision 0 is the first Load, of the empty registry, and revision 1 adds the tenant.
		if fmt.Sprint(revisions) != "[0 1]" {
			t.Errorf("OnChange got revisions %v, want [0 1]", revisions)
		}
	})
}

// Valid rows still take effect.
func TestInvalidRowsAreCountedAndLoggedUpToALimit(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		text, _ := w.addShop()
		var c registry.Change
		for i := range 2 * invalidRowLogsMax {
			c.Consumers = append(c.Consumers, registry.Put(registry.Consumer{Tenant: 1, Name: fmt.Sprint("c", i), Window: 1}))
		}
		w.apply(c)
		w.wait(2 * time.Second)
		shop, _ := w.dir.Tenant("shop")
		if _, _, err := shop.Consumer("c0"); !w.accepts(text) || w.sync.Stats().FaultyRows != 2*invalidRowLogsMax || !errors.Is(err, ErrFaultyConsumer) {
			t.Errorf("key accepted = %v, stats = %+v, consumer error = %v; want true, every invalid row counted and ErrFaultyConsumer", w.accepts(text), w.sync.Stats(), err)
		}
		w.stop()
		if n := strings.Count(w.log.String(), "invalid stored row"); n != invalidRowLogsMax || !strings.Contains(w.log.String(), "rows=10") {
			t.Errorf("%d lines about invalid rows, want invalidRowLogsMax and a summary of the rest:\n%s", n, &w.log)
		}
	})
}

// The syncer saves last-use times every minute, at most SeenMax keys per call.
func TestKeyUseTimesAreSavedInBatchesAndRetried(t *testing.T) {
	t.Parallel()
	const many = registry.SeenMax + 5
	withSyncer(t, nil, func(w *syncFixture) {
		w.addShop()
		var texts []string
		for len(texts) < many {
			var c registry.Change
			for range registry.ChangeRowsMax {
				text, key := newKeyRow(1, "claim")
				texts, c.Keys = append(texts, text), append(c.Keys, registry.Put(key))
			}
			w.apply(c)
		}
		w.wait(2 * time.Second)
		usedAt := time.Now()
		for _, text := range texts[:many] {
			if !w.accepts(text) {
				t.Fatal("a valid key was refused")
			}
		}
		w.registry.withLock(func() { w.registry.mu.seenErr = storage.ErrUnavailable })
		w.wait(time.Minute)
		w.registry.withLock(func() { w.registry.mu.seenErr = nil })
		if s := w.sync.Stats(); s.SeenFailures != 1 || len(w.registry.seenCalls()) != 0 {
			t.Errorf("stats = %+v with %d saved batches, want 1 failure and none saved", s, len(w.registry.seenCalls()))
		}
		w.wait(2 * time.Minute)
		seen := w.registry.seenCalls()
		if len(seen) != 2 || len(seen[0]) != registry.SeenMax || len(seen[1]) != many-registry.SeenMax {
			t.Fatalf("%d batches were saved, want a full one and one of 5 keys", len(seen))
		}
		for id, at := range seen[1] {
			if _, twice := seen[0][id]; twice || at != claim.FromTime(usedAt) {
				t.Errorf("key %s: last use %v, saved twice = %v; want the time of its use, once", id, at, twice)
			}
		}
	})
}

func TestNewSyncerNamesEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	s, err := NewSyncer(SyncConfig{Interval: IntervalMax + 1, AgeMax: AgeMaxMin - 1})
	if s != nil || err == nil {
		t.Fatal("NewSyncer accepted an invalid config")
	}
	for _, want := range []string{"Registry", "Directory", "Clock", "Interval must be within 0-2s", "AgeMax"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not mention %q: %v", want, err)
		}
	}
}
