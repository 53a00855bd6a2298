package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeStore is a Store in memory. A backup in it is Unended from its start until
// it succeeds, and then Whole.
type fakeStore struct {
	mu        sync.Mutex
	backups   map[string]Made
	deleted   []string
	count     int // backups so far, which keeps the store's time increasing
	free      int64
	backupErr error
	started   chan string   // if set, receives the name of each backup that starts
	finish    chan struct{} // lets a backup finish, if started is set
}

func (s *fakeStore) Backup(ctx context.Context, name string) (Made, error) {
	s.mu.Lock()
	s.backups[name] = Made{Name: name, Unended: true}
	fails := s.backupErr
	s.mu.Unlock()
	if s.started != nil {
		s.started <- name
		select {
		case <-s.finish:
		case <-ctx.Done():
			return Made{}, ctx.Err()
		}
	}
	if fails != nil {
		return Made{}, fails
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.count++
	s.backups[name] = Made{Name: name, Whole: true, Of: noon.Add(time.Duration(s.count)), Files: 2, Bytes: 3}
	return s.backups[name], nil
}

func (s *fakeStore) List() ([]Made, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []Made
	for _, m := range s.backups {
		all = append(all, m)
	}
	return all, nil
}

func (s *fakeStore) Delete(name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.backups, name)
	s.deleted = append(s.deleted, name)
	return nil
}

func (s *fakeStore) Room() (free, needs int64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.free, 10, nil
}

// fixture is a Keeper, which schedules and prunes backups. The test controls its
// clock and pauses.
type fixture struct {
	*Keeper
	*fakeStore
	mu     sync.Mutex
	now    time.Time
	paused chan time.Duration // receiving from it ends one pause of the schedule loop
}

var noon = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// newFixture returns a Keeper that backs up at the interval every (0: only on request)
// and keeps keep whole backups (0: the default). Its clock starts at noon.
func newFixture(t *testing.T, every time.Duration, keep int, existing ...Made) *fixture {
	t.Helper()
	b := &fixture{now: noon, paused: make(chan time.Duration), fakeStore: &fakeStore{backups: map[string]Made{}, free: 10}}
	for _, m := range existing {
		b.backups[m.Name] = m
	}
	var err error
	b.Keeper, err = New(Config{
		Store: b.fakeStore, Every: every, Keep: keep,
		Clock: func() time.Time { b.mu.Lock(); defer b.mu.Unlock(); return b.now },
		Pause: func(ctx context.Context, d time.Duration) error {
			select {
			case b.paused <- d:
				return ctx.Err()
			case <-ctx.Done():
				return ctx.Err()
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// run runs the Keeper until the test ends.
func (b *fixture) run(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- b.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func (b *fixture) advance(d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.now = b.now.Add(d)
}

// waitIdle waits for the running backup to finish. It needs a synctest bubble.
func (b *fixture) waitIdle(t *testing.T) {
	t.Helper()
	if synctest.Wait(); b.Running() != "" {
		t.Fatal("a backup is still running")
	}
}

func (b *fixture) names(t *testing.T) (names []string) {
	t.Helper()
	all, err := b.Keeper.List()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		names = append(names, m.Name)
	}
	return names
}

func TestRunningBackupBlocksStartCheckAndDelete(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testRunningBackupBlocksOthers)
}

func testRunningBackupBlocksOthers(t *testing.T) {
	t.Helper()
	b := newFixture(t, 0, 0)
	b.started, b.finish = make(chan string), make(chan struct{})
	b.run(t)
	name, err := b.Start()
	if err != nil || !IsName(name) || <-b.started != name || b.Running() != name {
		t.Fatalf("Start() = %q, %v, running %q, want the name of the running backup", name, err, b.Running())
	}
	b.advance(time.Hour)
	for what, err := range map[string]error{"start": func() error { _, err := b.Start(); return err }(), "check": b.Check(), "delete": b.Keeper.Delete(name)} {
		if !errors.Is(err, ErrRunning) {
			t.Errorf("%s = %v, want ErrRunning", what, err)
		}
	}
	if b.Stats().Last != (time.Time{}) {
		t.Error("Stats().Last is set before the backup has finished")
	}
	b.finish <- struct{}{}
	b.waitIdle(t)
	if s := b.Stats(); !s.Last.Equal(noon) || s.Failures != 0 {
		t.Errorf("stats = %+v, want a last backup at noon and no failures", s)
	}
	if err := b.Keeper.Delete(name); err != nil || len(b.names(t)) != 0 {
		t.Errorf("Delete() = %v, want the finished backup to be deleted", err)
	}
}

func TestStartFailsWithoutEnoughDiskSpace(t *testing.T) {
	t.Parallel()
	b := newFixture(t, 0, 0)
	b.free = 9 // a backup needs 10
	if _, err := b.Start(); !errors.Is(err, ErrRoom) || !strings.Contains(fmt.Sprint(err), "9 bytes") || b.Running() != "" {
		t.Errorf("Start() = %v, want ErrRoom with the 9 free bytes and no running backup", err)
	}
}

func TestFailedBackupIsDeletedAndTheNextSucceeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testFailedBackupIsDeleted)
}

func testFailedBackupIsDeleted(t *testing.T) {
	t.Helper()
	b := newFixture(t, 0, 0)
	b.run(t)
	b.backupErr = errors.New("the disk broke")
	name, err := b.Start()
	if err != nil {
		t.Fatal(err)
	}
	b.waitIdle(t)
	if s := b.Stats(); s.Failures != 1 || s.Error != "the disk broke" || !s.Last.IsZero() || len(b.names(t)) != 0 || !slices.Contains(b.deleted, name) {
		t.Errorf("stats = %+v, deleted %v, want 1 failure with its error, no last backup, and the partial backup deleted", s, b.deleted)
	}
	b.fakeStore.mu.Lock()
	b.backupErr = nil
	b.fakeStore.mu.Unlock()
	b.advance(2 * time.Second)
	if _, err := b.Start(); err != nil {
		t.Fatal(err)
	}
	b.waitIdle(t)
	if s := b.Stats(); s.Failures != 1 || s.Error != "" || s.Last.IsZero() {
		t.Errorf("stats = %+v, want 1 failure, no current error and a last backup", s)
	}
}

// wholeBackup returns a complete backup whose store time is ago before noon.
func wholeBackup(name string, ago time.Duration) Made {
	return Made{Name: namePrefix + name, Whole: true, Of: noon.Add(-ago)}
}

// Pruning also deletes unfinished backups. It keeps one that it cannot read, which
// is neither Whole nor Unended.
func TestPruningKeepsTheNewestWholeBackups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testPruning)
}

func testPruning(t *testing.T) {
	t.Helper()
	b := newFixture(t, 0, 2,
		wholeBackup("20260228T000000Z", time.Hour), wholeBackup("20260227T000000Z", 2*time.Hour),
		Made{Name: "backup-20260226T000000Z", Unended: true}, Made{Name: "backup-20260225T000000Z"})
	if !b.Stats().Last.Equal(time.Date(2026, 2, 28, 0, 0, 0, 0, time.UTC)) {
		t.Errorf("stats = %+v, want Last from the name of the newest whole backup", b.Stats())
	}
	b.run(t)
	if _, err := b.Start(); err != nil {
		t.Fatal(err)
	}
	b.waitIdle(t)
	if got := b.names(t); !slices.Equal(got, []string{"backup-20260301T120000Z", "backup-20260228T000000Z", "backup-20260225T000000Z"}) {
		t.Errorf("backups = %v, want the two newest whole ones and the unreadable one", got)
	}
	if err := b.Keeper.Delete("backup-20260301T120000Z"); err != nil || !b.Stats().Last.Equal(time.Date(2026, 2, 28, 0, 0, 0, 0, time.UTC)) {
		t.Errorf("deleting the newest backup: %v, stats = %+v, want Last to fall back to February 28", err, b.Stats())
	}
}

// Backups with names in the future neither delay the next backup nor cause it to
// be pruned. The schedule is hourly and keeps two. Pruning orders backups by store
// time, which keeps increasing while the clock that names them goes back.
func TestBackupsContinueAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testClockSetBack)
}

func testClockSetBack(t *testing.T) {
	t.Helper()
	b := newFixture(t, time.Hour, 2, wholeBackup("20270301T120000Z", time.Hour), wholeBackup("20270228T120000Z", 2*time.Hour))
	b.run(t)
	<-b.paused
	b.waitIdle(t)
	if got := b.names(t); !slices.Equal(got, []string{"backup-20270301T120000Z", "backup-20260301T120000Z"}) || !b.Stats().Last.Equal(noon) {
		t.Errorf("backups = %v, stats = %+v, want the newest of 2027 and a new one at noon", got, b.Stats())
	}
	b.advance(-30 * time.Minute) // set the clock back again
	<-b.paused
	b.waitIdle(t)
	if got := b.names(t); !slices.Equal(got, []string{"backup-20260301T120000Z", "backup-20260301T113000Z"}) || !b.Stats().Last.Equal(noon.Add(-30*time.Minute)) {
		t.Errorf("backups = %v, stats = %+v, want those of 12:00 and 11:30, with Last at 11:30", got, b.Stats())
	}
}

func TestStartFailsIfABackupOfThatSecondExists(t *testing.T) {
	t.Parallel()
	b := newFixture(t, 0, 0, wholeBackup("20260301T120000Z", 0))
	if _, err := b.Start(); !errors.Is(err, ErrNamed) || b.Running() != "" {
		t.Errorf("Start() = %v, want ErrNamed and no running backup", err)
	}
	b.advance(time.Second)
	if _, err := b.Start(); err != nil {
		t.Errorf("Start() a second later = %v, want nil", err)
	}
}

func TestScheduledBackupStartsWhenDueAndRetriesAfterADelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testSchedule)
}

func testSchedule(t *testing.T) {
	t.Helper()
	// The schedule is hourly, and the last backup is 59 minutes old.
	b := newFixture(t, time.Hour, 0, Made{Name: noon.Add(-59 * time.Minute).Format(nameLayout), Whole: true})
	b.started, b.finish = make(chan string), make(chan struct{})
	b.run(t)
	wantNoBackup := func(when string) {
		t.Helper()
		for range 3 {
			select {
			case <-b.paused:
			case name := <-b.started:
				t.Fatalf("%s: %s started, want no backup", when, name)
			}
		}
	}
	wantBackup := func(when string) {
		t.Helper()
		for {
			select {
			case <-b.paused:
			case <-b.started:
				b.finish <- struct{}{}
				if b.waitIdle(t); t.Failed() {
					t.Fatalf("%s: the backup did not finish", when)
				}
				return
			}
		}
	}
	wantNoBackup("before it is due")
	b.advance(time.Minute)
	wantBackup("when it is due")
	wantNoBackup("after it was made")
	// From here on every backup fails, so the next try is due after retryAfter.
	b.fakeStore.mu.Lock()
	b.backupErr = errors.New("no")
	b.fakeStore.mu.Unlock()
	b.advance(time.Hour)
	wantBackup("an hour later")
	b.advance(retryAfter - time.Second)
	wantNoBackup("just before the retry delay has passed")
	b.advance(time.Second)
	wantBackup("after the retry delay")
}

func TestOnlyWellFormedBackupNamesAreAccepted(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{
		"backup-20260301T120000Z": true, "backup-20260301T120000": false, "20260301T120000Z": false, "../backup-20260301T120000Z": false,
		"backup-20261301T120000Z": false, "": false, "backup-20260301T120000Z/": false, "backup-": false,
	} {
		if IsName(name) != want {
			t.Errorf("IsName(%q) = %v, want %v", name, !want, want)
		}
	}
	b := newFixture(t, 0, 0, Made{Name: "other"})
	for _, name := range []string{"other", "..", "", "backup-20260301T120000Z"} {
		if err := b.Keeper.Delete(name); !errors.Is(err, ErrNone) {
			t.Errorf("Delete(%q) = %v, want ErrNone", name, err)
		}
	}
	if len(b.deleted) != 0 {
		t.Errorf("deleted %v, want nothing", b.deleted)
	}
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	good := Config{Store: &fakeStore{}, Clock: time.Now, Pause: func(context.Context, time.Duration) error { return nil }}
	for name, invalidate := range map[string]func(*Config){
		"no store": func(c *Config) { c.Store = nil }, "no clock": func(c *Config) { c.Clock = nil }, "no pause": func(c *Config) { c.Pause = nil },
		"too often": func(c *Config) { c.Every = EveryMin - 1 }, "a negative keep": func(c *Config) { c.Keep = -1 }, "too many": func(c *Config) { c.Keep = KeepMax + 1 },
	} {
		cfg := good
		invalidate(&cfg)
		if _, err := New(cfg); err == nil {
			t.Errorf("%s: New succeeded, want an error", name)
		}
	}
	if k, err := New(good); err != nil || k.Keep != KeepDefault {
		t.Errorf("New(valid config) = %v, want no error and Keep = KeepDefault", err)
	}
}
