package settle_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"uuid"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// While the store is down, a server may fail open: it lets handlers run without deduplication, and
// logs each run in a local journal. A Settler later reconciles the journal with the store. It writes
// an audit entry per consumer, and a finding (a problem for an operator) per consumer and kind of risk.

// fixture holds a store, a registry with tenant 7, and a fail-open journal to reconcile.
type fixture struct {
	t             *testing.T
	clock         *storagetest.Clock
	store         *storagetest.Model
	registryModel *storagetest.RegistryModel
	failOpenLog   *journal.Journal
	log           strings.Builder

	mu         sync.Mutex
	readFault  func() error // runs before each store read
	writeFault func() error // runs after each registry write and replaces its result
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	w := &fixture{t: t, clock: storagetest.NewClock(storagetest.Start)}
	w.store = storagetest.NewModel(w.clock.Now, claim.SweepGrace)
	w.registryModel = storagetest.NewRegistryModel(w.clock.Now)
	w.apply(registry.Change{
		Tenants: []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 7, Name: "shop", State: registry.TenantActive})},
		Audit:   []registry.AuditEntry{{Actor: "test", Action: "create"}},
	})
	var err error
	w.failOpenLog, err = journal.New(journal.Config{Dir: filepath.Join(t.TempDir(), "journal"), BytesMax: journal.BytesMin, Clock: w.clock.Now})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = w.failOpenLog.Close() })
	return w
}

func (w *fixture) apply(c registry.Change) {
	w.t.Helper()
	c.ID = registry.ID(uuid.New())
	if _, err := w.registryModel.Apply(w.t.Context(), c); err != nil {
		w.t.Fatal(err)
	}
}

// Get and Apply delegate to the store and the registry, and inject the configured faults.
func (w *fixture) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	w.mu.Lock()
	fault := w.readFault
	w.mu.Unlock()
	if fault != nil {
		if err := fault(); err != nil {
			return nil, err
		}
	}
	return w.store.Get(ctx, keys)
}

func (w *fixture) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	applied, err := w.registryModel.Apply(ctx, c)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err == nil && w.writeFault != nil {
		err = w.writeFault()
	}
	return applied, err
}

func (w *fixture) Findings(ctx context.Context, q registry.FindingQuery) (registry.FindingPage, error) {
	return w.registryModel.Findings(ctx, q)
}

// openFindings selects the findings that need attention, and so no part of the list of runs.
func openFindings(tenant claim.TenantID) registry.FindingQuery {
	return registry.FindingQuery{Scope: registry.Of(tenant), States: []registry.FindingState{registry.FindingOpen}, Limit: registry.PageMax}
}

func (w *fixture) setFaults(readFault, writeFault func() error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readFault, w.writeFault = readFault, writeFault
}

func (w *fixture) config() settle.Config {
	return settle.Config{
		Journal: w.failOpenLog, Store: w, Registry: w, Clock: w.clock.Now, Logger: slog.New(slog.NewTextHandler(&w.log, nil)),
		Pause: func(ctx context.Context, _ time.Duration) error { return ctx.Err() },
	}
}

// newSettler simulates a server start. A second call simulates a restart.
func (w *fixture) newSettler(edit ...func(*settle.Config)) *settle.Settler {
	w.t.Helper()
	cfg := w.config()
	for _, e := range edit {
		e(&cfg)
	}
	s, err := settle.New(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

func attempt(n int) (a claim.AttemptID) {
	a[0], a[14], a[15] = 1, byte(n>>8), byte(n)
	return a
}

func key(consumer string, event int) claim.Key {
	return claim.Key{Tenant: 7, Consumer: consumer, EventID: fmt.Sprint("event-", event)}
}

var digests = []claim.Digest{{Scheme: "raw", Value: []byte("seven snacks")}}

func (w *fixture) appendRun(k claim.Key, a claim.AttemptID) {
	w.t.Helper()
	if err := w.failOpenLog.Append(w.t.Context(), []journal.Entry{{Key: k, Attempt: a, Digests: digests, KeyID: "k1"}}); err != nil {
		w.t.Fatal(err)
	}
}

// claim stores a claim. If done is set, it completes the claim in the same write.
func (w *fixture) claim(k claim.Key, a claim.AttemptID, ds []claim.Digest, done bool) {
	w.t.Helper()
	r := claim.Request{Key: k, Attempt: a, Digests: ds, InsertBefore: claim.Never, Lease: time.Minute, Policy: claim.DefaultPolicy()}
	if done {
		c := claim.Completion{Outcome: claim.Succeeded}.Summed()
		r.Record = &c
	}
	if _, err := w.store.InsertOrGet(w.t.Context(), []claim.Request{r}); err != nil {
		w.t.Fatal(err)
	}
}

// recordOutage journals unprotected runs of two consumers that cover every reconciliation result.
func (w *fixture) recordOutage() {
	for n := range 5 { // the store has no record of these
		w.appendRun(key("orders", n), attempt(n))
	}
	w.appendRun(key("orders", 0), attempt(0)) // a resend of the same attempt
	w.appendRun(key("orders", 1), attempt(100))
	w.appendRun(key("orders", 10), attempt(10)) // its claim had reached the store
	w.claim(key("orders", 10), attempt(10), digests, false)
	w.appendRun(key("orders", 11), attempt(11)) // its client reconciled it
	w.claim(key("orders", 11), attempt(11), digests, true)
	w.appendRun(key("orders", 12), attempt(12)) // another attempt completed it
	w.claim(key("orders", 12), attempt(112), digests, true)
	w.appendRun(key("billing", 20), attempt(20)) // its ID was reused for different content
	w.claim(key("billing", 20), attempt(120), []claim.Digest{{Scheme: "raw", Value: []byte("eight snacks")}}, true)
	w.appendRun(key("billing", 21), attempt(21)) // another attempt is in progress
	w.claim(key("billing", 21), attempt(121), digests, false)
}

// outageEntries is the number of journal entries that recordOutage writes. One is a resend.
const outageEntries = 12

// auditCounts is one consumer's summary in the audit log.
type auditCounts struct {
	Entries, Events int64
	Attempts        map[string]int64
}

func (w *fixture) audited() map[string]auditCounts {
	w.t.Helper()
	page, err := w.registryModel.Audit(w.t.Context(), registry.AuditQuery{Scope: registry.Of(7), Limit: registry.PageMax})
	if err != nil {
		w.t.Fatal(err)
	}
	out := map[string]auditCounts{}
	for i := range page.Entries {
		e := &page.Entries[i]
		if strings.Contains(string(e.After), "event-") {
			w.t.Errorf("the audit log names an event: %s", e.After)
		}
		var c auditCounts
		if err := json.Unmarshal(e.After, &c); err != nil {
			w.t.Fatal(err)
		}
		if _, twice := out[e.Target]; twice {
			w.t.Errorf("consumer %q has two audit entries, want one", e.Target)
		}
		out[e.Target] = c
	}
	return out
}

// findings returns the number of runs in each finding, keyed by "consumer kind".
func (w *fixture) findings() map[string]int64 {
	w.t.Helper()
	page, err := w.registryModel.Findings(w.t.Context(), openFindings(7))
	if err != nil {
		w.t.Fatal(err)
	}
	out := map[string]int64{}
	for i := range page.Findings {
		f := &page.Findings[i]
		var d struct {
			Attempts int64
			Sample   []struct {
				EventID string `json:"event_id"`
			}
		}
		if err := json.Unmarshal(f.Details, &d); err != nil || len(d.Sample) == 0 || d.Sample[0].EventID == "" {
			w.t.Errorf("finding %s has no sample event ID (error %v): %s", f.Kind, err, f.Details)
		}
		name := f.Consumer + " " + f.Kind
		if _, twice := out[name]; twice {
			w.t.Errorf("finding %q exists twice, want once", name)
		}
		out[name] = d.Attempts
	}
	return out
}

// This is what reconciling recordOutage must report. The 10 entries of "orders" are 9 runs of 8 events:
// 6 runs have no record, event 10 has the run's own unfinished record, event 11 its completed one, and
// event 12 another attempt's. In "billing", event 20 is the conflict and event 21 may run twice.
var (
	wantAudit = map[string]auditCounts{
		"orders":  {Entries: 10, Events: 8, Attempts: map[string]int64{"UNKNOWN_RUN": 7, "UNCHANGED": 1, "MAY_RUN_TWICE": 1}},
		"billing": {Entries: 2, Events: 2, Attempts: map[string]int64{"CONFLICT": 1, "MAY_RUN_TWICE": 1}},
	}
	wantFindings = map[string]int64{
		"orders reconcile.unprotected_unknown": 7, "orders reconcile.may_run_twice": 1,
		"billing reconcile.conflict": 1, "billing reconcile.may_run_twice": 1,
	}
)

func (w *fixture) wantSettled() {
	w.t.Helper()
	if d := cmp.Diff(wantAudit, w.audited()); d != "" {
		w.t.Errorf("audit log (-want +got):\n%s", d)
	}
	if d := cmp.Diff(wantFindings, w.findings()); d != "" {
		w.t.Errorf("findings (-want +got):\n%s", d)
	}
	if runs := w.listed(registry.Of(7)); len(runs) != 10 {
		w.t.Errorf("the list has %d runs, want the 10 of the findings: %v", len(runs), runs)
	}
}

// records formats all stored claim records of the tenant.
func (w *fixture) records() string {
	w.t.Helper()
	page, err := w.store.List(w.t.Context(), storage.List{Tenant: 7, Limit: storage.ListLimitMax})
	if err != nil {
		w.t.Fatal(err)
	}
	return fmt.Sprintf("%+v", page.Records)
}

// settleOnce runs one pass and fails unless it reconciles that many journal files.
func (w *fixture) settleOnce(s *settle.Settler, files int) {
	w.t.Helper()
	if n, err := s.Once(w.t.Context()); err != nil || n != files {
		w.t.Fatalf("%d files were reconciled, want %d: %v", n, files, err)
	}
}

// Reconciling writes audit entries and findings. It changes no claim and logs no event ID.
func TestJournalIsReconciledAfterTheGracePeriod(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.recordOutage()
	before, s := w.records(), w.newSettler()
	w.settleOnce(s, 0) // clients may still reconcile their own runs
	w.clock.Advance(settle.GraceDefault - time.Microsecond)
	w.settleOnce(s, 0)
	if len(w.findings()) != 0 || w.failOpenLog.Stats().Entries != outageEntries || w.failOpenLog.Stats().Segments != 1 {
		t.Errorf("during the grace period: findings = %v, journal = %+v; want no findings and all entries in one file", w.findings(), w.failOpenLog.Stats())
	}
	w.clock.Advance(time.Microsecond)
	w.settleOnce(s, 1)
	w.wantSettled()
	if w.records() != before {
		t.Errorf("reconciling changed the claims from\n%s\nto\n%s", before, w.records())
	}
	stats := s.Stats()
	sum := int64(0)
	for _, settled := range stats.Settled {
		sum += settled
	}
	if sum != 11 || stats.Files != 1 || stats.Findings != 4 || w.failOpenLog.Stats().Entries != 0 || w.failOpenLog.Stats().Removed != outageEntries {
		t.Errorf("stats = %+v, journal = %+v; want 11 distinct runs, 1 file, 4 findings and an empty journal", stats, w.failOpenLog.Stats())
	}
	w.settleOnce(s, 0)
	if strings.Contains(w.log.String(), "event-") || !strings.Contains(w.log.String(), "entries=12") {
		t.Errorf("log = %s, want entries=12 and no event ID", w.log.String())
	}
}

// The process stops after a registry write, before it removes the journal file.
func TestRestartAfterACrashCountsNoRunTwice(t *testing.T) {
	t.Parallel()
	for confirmedWrites := range 3 { // lose the reply to the list, and then to each consumer's findings
		w := newFixture(t)
		w.recordOutage()
		w.clock.Advance(settle.GraceDefault)
		writes := 0
		w.setFaults(nil, func() error {
			if writes++; writes > confirmedWrites {
				return storage.ErrUnknown
			}
			return nil
		})
		if n, err := w.newSettler().Once(t.Context()); n != 0 || !errors.Is(err, storage.ErrUnknown) {
			t.Fatalf("Once = %d files, %v; want 0, ErrUnknown", n, err)
		}
		if w.failOpenLog.Stats().Entries != outageEntries {
			t.Fatalf("journal = %+v, want all entries kept after the failure", w.failOpenLog.Stats())
		}
		w.setFaults(nil, nil)
		if confirmedWrites == 2 { // a counted run is not recounted when its record changes
			w.claim(key("orders", 2), attempt(102), digests, true)
			w.claim(key("billing", 30), attempt(130), digests, true)
		}
		w.appendRun(key("orders", 40), attempt(40)) // for the next file
		s := w.newSettler()
		w.settleOnce(s, 1)
		w.wantSettled()
		if n := w.failOpenLog.Stats(); n.Entries != 1 {
			t.Errorf("after %d confirmed writes: journal = %+v, want only the 1 new entry", confirmedWrites, n)
		}
	}
}

func TestNothingIsReconciledUntilTheStoreRecovers(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.recordOutage()
	w.clock.Advance(settle.GraceDefault)
	s := w.newSettler()
	reads := 0
	w.setFaults(func() error { reads++; return storage.ErrUnavailable }, nil)
	for range 3 {
		if n, err := s.Once(t.Context()); n != 0 || !errors.Is(err, storage.ErrUnavailable) {
			t.Fatalf("Once = %d files, %v; want 0, ErrUnavailable", n, err)
		}
	}
	if w.failOpenLog.Stats().Segments > 2 || reads != 15 || len(w.audited()) != 0 {
		t.Errorf("%d journal files and %d reads, want at most 2 files, 15 reads (5 per pass) and no audit entries", w.failOpenLog.Stats().Segments, reads)
	}
	// A pass survives two failed reads.
	failing := 3
	w.setFaults(func() error {
		if failing--; failing > 0 {
			return storage.ErrUnavailable
		}
		return nil
	}, nil)
	w.settleOnce(s, 1)
	w.wantSettled()
}

func TestHalfFullJournalSkipsTheGracePeriod(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	k := claim.Key{Tenant: 7, Consumer: "orders"}
	batch := make([]journal.Entry, journal.EntriesMax)
	for n := 0; w.failOpenLog.Stats().Bytes <= journal.BytesMin/2; n++ {
		for i := range batch {
			k.EventID = fmt.Sprintf("event-%d-%d-%s", n, i, strings.Repeat("x", 400))
			batch[i] = journal.Entry{Key: k, Attempt: attempt(1)}
		}
		if err := w.failOpenLog.Append(t.Context(), batch); err != nil {
			t.Fatal(err)
		}
	}
	held := w.failOpenLog.Stats().Entries
	s := w.newSettler()
	if n, err := s.Once(t.Context()); n == 0 || err != nil {
		t.Fatalf("Once = %d files, %v; want at least 1 file", n, err)
	}
	n := s.Stats()
	if n.Settled[claim.RunUnknown] != int64(held-w.failOpenLog.Stats().Entries) || n.Findings != n.Files || w.failOpenLog.Stats().Bytes > journal.BytesMin/2 {
		t.Errorf("stats = %+v for %d entries, journal = %+v; want every removed entry counted, one finding per file and at most half the capacity used", n, held, w.failOpenLog.Stats())
	}
}

func TestTenantOutsideTheRegistryGetsAnAuditEntryButNoFinding(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	k := key("orders", 1)
	k.Tenant = 9
	w.appendRun(k, attempt(1))
	w.clock.Advance(settle.GraceDefault)
	s := w.newSettler()
	w.settleOnce(s, 1)
	page, err := w.registryModel.Audit(t.Context(), registry.AuditQuery{Scope: registry.Of(9), Limit: 10})
	if err != nil || len(page.Entries) != 1 || s.Stats().Findings != 0 {
		t.Errorf("audit entries = %+v (error %v), stats = %+v; want 1 entry and no findings", page.Entries, err, s.Stats())
	}
}

func TestFindingWithTheLongestEventIDsFitsInTheRegistry(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for n := range 50 {
		k := key("orders", 0)
		k.EventID = fmt.Sprintf("%03d", n) + strings.Repeat("\x01", claim.EventIDBytesMax-3) // six times as long in JSON
		w.appendRun(k, attempt(n))
	}
	w.clock.Advance(settle.GraceDefault)
	w.settleOnce(w.newSettler(), 1)
	page, err := w.registryModel.Findings(t.Context(), openFindings(7))
	if err != nil || len(page.Findings) != 1 || len(page.Findings[0].Details) < 10_000 {
		t.Fatalf("%d findings (error %v), want 1 with at least 10,000 bytes of details", len(page.Findings), err)
	}
}

// A client that uses a new consumer for each event must not create a finding for each.
// Consumers beyond the first 100 are grouped under an empty name, and are counted
// once even if the first pass fails.
func TestConsumersBeyondTheLimitShareOneFindingPerKind(t *testing.T) {
	t.Parallel()
	const individual, grouped = 100, 7
	w := newFixture(t)
	var entries []journal.Entry
	for n := range individual + grouped {
		entries = append(entries, journal.Entry{Key: key(fmt.Sprint("consumer-", n), n), Attempt: attempt(n), KeyID: "k1"})
	}
	entries = append(entries, journal.Entry{Key: key("consumer-0", 999), Attempt: attempt(999)})
	if err := w.failOpenLog.Append(t.Context(), entries); err != nil {
		t.Fatal(err)
	}
	w.claim(key(fmt.Sprint("consumer-", individual), individual), attempt(0), nil, true) // one grouped consumer's event may have run twice
	w.clock.Advance(settle.GraceDefault)
	left := 2
	w.setFaults(nil, func() error {
		if left--; left < 0 {
			return storage.ErrUnavailable // the outage lasts, so the file needs a second pass
		}
		return nil
	})
	s := w.newSettler()
	if _, err := s.Once(t.Context()); err == nil {
		t.Fatal("Once succeeded while the registry was unavailable")
	}
	w.setFaults(nil, nil)
	w.settleOnce(s, 1)
	page, err := w.registryModel.Findings(t.Context(), openFindings(7))
	// The grouped consumers add two findings: one for 6 unknown runs, and one for the possible second run.
	if err != nil || len(page.Findings) != individual+2 {
		t.Fatalf("%d findings (error %v), want %d", len(page.Findings), err, individual+2)
	}
	named := 0
	for _, f := range page.Findings {
		if f.Consumer != "" {
			if named++; strings.Contains(string(f.Details), `"consumer"`) {
				t.Errorf("the finding of %s repeats the consumer in its details: %s", f.Consumer, f.Details)
			}
			continue
		}
		want, missing := grouped-1, ""
		if f.Kind == "reconcile.may_run_twice" {
			want, missing = 1, "consumer-101"
		}
		if n := strings.Count(string(f.Details), `"consumer":"consumer-10`); n != want || missing != "" && strings.Contains(string(f.Details), missing) {
			t.Errorf("%s names %d consumers, want %d: %s", f.Kind, n, want, f.Details)
		}
	}
	all := w.audited()
	if c := all[""]; named != individual || c.Entries != grouped || all["consumer-0"].Entries != 2 {
		t.Errorf("%d findings name a consumer, grouped counts = %+v, consumer-0 = %+v; want 100, 7 entries and 2 entries", named, c, all["consumer-0"])
	}
}

// The journal entry and the record have digests with no scheme in common.
func TestIncomparableDigestsConflictUnlessTheConsumerIsLenient(t *testing.T) {
	t.Parallel()
	for lenient, want := range map[bool]string{true: "orders reconcile.may_run_twice", false: "orders reconcile.conflict"} {
		w := newFixture(t)
		w.appendRun(key("orders", 1), attempt(1))
		w.claim(key("orders", 1), attempt(2), []claim.Digest{{Scheme: "jcs", Value: []byte("seven snacks")}}, true)
		w.clock.Advance(settle.GraceDefault)
		w.settleOnce(w.newSettler(func(c *settle.Config) {
			c.Lenient = func(id claim.TenantID, consumer string) bool { return lenient && id == 7 && consumer == "orders" }
		}), 1)
		if got := w.findings(); got[want] != 1 {
			t.Errorf("lenient = %v: findings = %v, want one run in %q", lenient, got, want)
		}
	}
}

func TestRunRetriesAfterAnOutageAndLimitsItsReadRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		start := time.Now()
		for n := range 300 {
			w.appendRun(key("orders", n), attempt(n))
		}
		w.setFaults(func() error { return storage.ErrUnavailable }, nil)
		s := w.newSettler(func(c *settle.Config) {
			c.Clock = func() time.Time { return storagetest.Start.Add(time.Since(start)) }
			c.Grace, c.Rate = time.Minute, 100
			c.Pause = func(ctx context.Context, d time.Duration) error {
				select {
				case <-time.After(d):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}
		})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- s.Run(ctx) }()
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		if n := s.Stats(); n.Failures < 3 || n.Files != 0 {
			t.Errorf("during the outage: stats = %+v, want at least 3 failures and no reconciled file", n)
		}
		w.setFaults(nil, nil)
		recovered := time.Now()
		for s.Stats().Files == 0 {
			time.Sleep(100 * time.Millisecond)
			synctest.Wait()
		}
		if took := time.Since(recovered); took < 3*time.Second || took > 3*time.Second+settle.PeriodDefault+3*time.Second {
			t.Errorf("300 keys at 100 per second took %v, want between 3 s and one period plus 6 s", took)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
		_ = w.failOpenLog.Close()
	})
}

func TestNewNamesEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := settle.New(settle.Config{Period: -1})
	for _, field := range []string{"Journal", "Store", "Registry", "Clock", "Pause", "Period"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("the error does not name %s: %v", field, err)
		}
	}
}
