package traffic

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// The Recorder counts claims per tenant, consumer and minute, and flushes them into rollup rows at
// several resolutions, the tiers. Tenant 0 is the installation, whose rows are keyed by tenant name.
// A row keeps only a limited number of consumers that the tenant has not declared, and sums the rest
// under Overflow. A cell is one consumer's counts for one minute in memory.

const day = 24 * time.Hour

// faultyStore counts calls and lets a test replace Write.
type faultyStore struct {
	activity.Memory
	write         func(context.Context, activity.Batch) (bool, error)
	reads, writes atomic.Int64
}

func (s *faultyStore) Write(ctx context.Context, b activity.Batch) (bool, error) {
	if s.writes.Add(1); s.write != nil {
		return s.write(ctx, b)
	}
	return s.Memory.Write(ctx, b)
}

func (s *faultyStore) Range(ctx context.Context, r activity.Range) ([]activity.Row, error) {
	s.reads.Add(1)
	return s.Memory.Range(ctx, r)
}

func unavailable(context.Context, activity.Batch) (bool, error) { return false, storage.ErrUnavailable }

// fixture is a recorder for tenants 1 to n. Each declares "orders" and the given consumers.
type fixture struct {
	*Recorder
	tb        testing.TB
	rows      *faultyStore
	now       time.Time
	directory *tenant.Directory
}

func tableOf(tb testing.TB, tenants int, declared ...string) *tenant.Table {
	tb.Helper()
	consumers := []tenant.ConsumerConfig{{Name: "orders"}}
	for _, name := range declared {
		consumers = append(consumers, tenant.ConsumerConfig{Name: name})
	}
	var configs []tenant.Config
	for id := range claim.TenantID(tenants) {
		configs = append(configs, tenant.Config{ID: id + 1, Name: fmt.Sprint("t", id+1), Consumers: consumers})
	}
	table, err := tenant.NewTable(configs)
	if err != nil {
		tb.Fatal(err)
	}
	return table
}

func newFixture(tb testing.TB, tenants int, declared ...string) *fixture {
	tb.Helper()
	f := &fixture{
		tb: tb, rows: &faultyStore{}, now: time.Date(2026, 3, 31, 23, 0, 30, 0, time.UTC),
		directory: tenant.NewDirectory(tableOf(tb, tenants, declared...)),
	}
	f.Recorder = New(Config{
		Store: f.rows, Directory: f.directory, Clock: func() time.Time { return f.now }, Logger: slog.New(slog.DiscardHandler),
	})
	return f
}

func (f *fixture) grant(id claim.TenantID, consumer string, n int) {
	f.Add(id, consumer, claim.Granted, n, claim.FromTime(f.now))
}

// step runs one flush interval and ignores its error.
func (f *fixture) step() { _ = f.tick(f.tb.Context()) }

func (f *fixture) report(id claim.TenantID, span time.Duration) *Report {
	f.tb.Helper()
	r, err := f.Report(f.tb.Context(), id, span, func(string) bool { return true })
	if err != nil {
		f.tb.Fatal(err)
	}
	return r
}

// mustTotal checks the number of claims in the last span, and returns them by name.
func (f *fixture) mustTotal(id claim.TenantID, span time.Duration, want int64) Rollup {
	f.tb.Helper()
	names := f.report(id, span).Names
	if total := names.Total(); total.Total() != want {
		f.tb.Fatalf("tenant %d has %d claims in %v, want %d", id, total.Total(), span, want)
	}
	return names
}

// countRows returns the number of stored rows with the key prefix.
func (f *fixture) countRows(id claim.TenantID, prefix string) int {
	f.tb.Helper()
	rows, err := f.rows.Memory.Range(f.tb.Context(), activity.Range{Tenant: id, From: prefix, To: prefix + "\xff", Limit: activity.RowsMax})
	if err != nil {
		f.tb.Fatal(err)
	}
	return len(rows)
}

func TestReportStepSizeGrowsWithItsRange(t *testing.T) {
	t.Parallel()
	for span, step := range map[time.Duration]time.Duration{
		RangeMin: time.Minute, 200 * time.Minute: time.Minute, 201 * time.Minute: 10 * time.Minute,
		day: 10 * time.Minute, 7 * day: time.Hour, RangeMax: 6 * time.Hour,
	} {
		f := newFixture(t, 1)
		f.grant(1, "orders", 2)
		f.now = f.now.Add(span).In(time.FixedZone("", 5*3600+45*60))
		f.grant(1, "orders", 3)
		f.step()
		r := f.report(1, span)
		if last := len(r.Steps) - 1; r.Step != step || last > stepsMax || r.Steps[0][claim.Granted] != 2 || r.Steps[last][claim.Granted] != 3 {
			t.Errorf("range %v: steps of %v = %v, want steps of %v with 2 grants first and 3 last", span, r.Step, r.Steps, step)
		}
		f.now = f.now.Add(step)
		f.mustTotal(1, span, 3)
	}
}

// The fixture's clock starts an hour before the end of March.
func TestClaimsAreTotaledPerCalendarMonth(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	march := f.now
	f.grant(1, "orders", 2)
	f.grant(1, "typo", 1)
	f.now = f.now.Add(time.Hour)
	f.grant(1, "orders", 5)
	f.step()
	for at, want := range map[time.Time]int64{march: 3, f.now: 5, f.now.AddDate(0, 1, 0): 0} {
		if got, err := f.month(at).Claims(t.Context(), 1); err != nil || got.Total() != want {
			t.Errorf("month of %v: claims = %v, %v; want %d", at, got, err, want)
		}
	}
}

func TestIdleRecorderDoesNotWrite(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 20)
	f.grant(1, "orders", 1)
	f.step()
	f.rows.writes.Store(0)
	for range 3 * pruneTicks {
		f.now = f.now.Add(flushInterval)
		f.step()
	}
	if reads, wrote := f.rows.reads.Load(), f.rows.writes.Load(); wrote != 0 || reads != int64(3*len(allTiers)) {
		t.Errorf("%d reads and %d writes in three hours, want one read per tier and hour, and no writes", reads, wrote)
	}
}

// Servers write concurrently while writes fail, lose their response, or arrive late.
func TestTotalsAreExactUnderFaults(t *testing.T) {
	t.Parallel()
	rng, f := rand.New(rand.NewPCG(testseed.New(t), 0)), newFixture(t, 3)
	var mu sync.Mutex
	var late []activity.Batch
	f.rows.write = func(ctx context.Context, b activity.Batch) (bool, error) {
		mu.Lock()
		defer mu.Unlock()
		if len(late) > 0 && rng.IntN(2) == 0 {
			if _, err := f.rows.Memory.Write(ctx, late[0]); err != nil {
				t.Error(err)
			}
			late = late[1:]
		}
		switch rng.IntN(5) {
		case 0:
			return false, storage.ErrUnavailable
		case 1:
			late = append(late, b)
			return false, storage.ErrUnknown
		case 2:
			_, _ = f.rows.Memory.Write(ctx, b)
			return false, storage.ErrUnknown
		}
		return f.rows.Memory.Write(ctx, b)
	}
	servers := []*Recorder{f.Recorder, New(f.cfg), New(f.cfg)}
	const rounds = 100
	for range rounds {
		f.now = f.now.Add(10 * time.Second)
		var wg sync.WaitGroup
		for _, r := range servers {
			wg.Go(func() { _ = r.tick(t.Context()) })
			for id := range claim.TenantID(3) {
				wg.Go(func() { r.Add(id+1, "orders", claim.Granted, 1, claim.FromTime(f.now)) })
			}
		}
		wg.Wait()
	}
	f.rows.write = nil
	for _, r := range servers {
		_ = r.drain(t.Context())
	}
	for _, span := range []time.Duration{time.Hour, day, 7 * day, RangeMax} {
		// Each of the 3 servers counted one claim per round for each of the 3 tenants.
		for id := range claim.TenantID(3) {
			f.mustTotal(id+1, span, 3*rounds)
		}
		f.mustTotal(activity.Installation, span, 9*rounds)
	}
}

// The guard row lists each recent writer's last flush, so that a retry is not counted twice.
func TestRestartsKeepTheGuardBounded(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	for range 2 * guardWritersMax {
		f.Recorder = New(f.cfg)
		f.grant(1, "orders", 1)
		f.step()
	}
	f.mustTotal(1, time.Hour, 2*guardWritersMax)
	values, _ := f.rows.Get(t.Context(), 1, []string{guardKey})
	if g, err := decodeGuard(values[0]); err != nil || len(g.flushes) != guardWritersMax || f.countRows(1, "t") != len(allTiers)+2 { // the guard and the totals
		t.Errorf("%d writers in %d rows (error %v), want guardWritersMax writers and no extra rows", len(g.flushes), f.countRows(1, "t"), err)
	}
}

func TestFloodOfUndeclaredNamesDisplacesNoRealConsumer(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1+shardCount)
	for round := range 3 {
		for i := range 10_000 {
			f.grant(1, fmt.Sprint("invented-", round, "-", i), 2)
		}
		f.grant(1, "orders", 1)
		f.grant(1+shardCount, "ordres", 1) // in the same shard
		if n := len(f.shards[1].cells); n > tenantUndeclaredMax+3 {
			t.Fatalf("%d cells in memory, want at most tenantUndeclaredMax+3", n)
		}
		f.step()
	}
	f.grant(1, "ordres", 5)
	f.step()
	// Each of the 3 rounds had 10,000 × 2 + 1 claims, and 5 more followed. The two names beyond the
	// undeclared ones are "orders" and Overflow.
	names := f.mustTotal(1, time.Hour, 60_008)
	if len(names) != f.limits(1).Undeclared+2 || names["orders"].Total() != 3 || names["ordres"].Total() != 5 {
		t.Errorf("names = %v, want a bounded list with 3 claims of orders and 5 of ordres", names.Busiest())
	}
	if names := f.mustTotal(1+shardCount, time.Hour, 3); names["ordres"] == nil {
		t.Errorf("another tenant's undeclared name is missing from %v", names.Busiest())
	}
}

func TestLargestTrimmedRollupFitsInARow(t *testing.T) {
	t.Parallel()
	var names []string
	for i := range 600 {
		names = append(names, fmt.Sprintf("%0*d", claim.ConsumerCharsMax, i))
	}
	f := newFixture(t, 1, names[:300]...)
	var huge Counts
	for d := range huge {
		huge[d] = 1 << 50
	}
	consumers, tenants := Rollup{}, Rollup{reconciledName: &Counts{1}}
	for _, name := range names {
		consumers.Add(name, &huge)
		tenants.Add(name[len(name)-19:], &huge)
	}
	for id, r := range map[claim.TenantID]Rollup{1: consumers, activity.Installation: tenants} {
		r.Trim(f.limits(id))
		for _, row := range []Rollup{observed.split(r), r} {
			if len(row.encode()) > activity.ValueBytesMax {
				t.Errorf("tenant %d: the row has %d bytes, want at most ValueBytesMax", id, len(row.encode()))
			}
		}
	}
}

func TestFlushesAreBoundedAndReachEveryTenant(t *testing.T) {
	t.Parallel()
	const tenants = 2000
	f := newFixture(t, tenants)
	for range tenants / flushTenantsMax {
		f.grant(1, "orders", 1) // a busy tenant does not starve the others
		// Only in the first round, give every tenant one claim.
		if f.rows.writes.Swap(0) == 0 {
			for id := range claim.TenantID(tenants) {
				f.grant(id+1, "orders", 1)
			}
		}
		if f.step(); f.rows.writes.Load() > flushTenantsMax+1 {
			t.Fatalf("%d writes in one interval, want at most flushTenantsMax+1", f.rows.writes.Load())
		}
	}
	for id := range claim.TenantID(tenants - 1) {
		f.mustTotal(id+2, RangeMin, 1)
	}
	// Every tenant had one claim, and tenant 1 one more in each round.
	if names := f.mustTotal(activity.Installation, time.Hour, tenants+tenants/flushTenantsMax); len(names) != f.limits(0).Undeclared+1 {
		t.Errorf("the installation's report has %d names, want the limit plus the overflow", len(names))
	}
}

func TestOutageKeepsEveryCount(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	f.rows.write = unavailable
	const minutes = 2 * pendingMinutesMax
	for range minutes {
		f.now = f.now.Add(time.Minute)
		f.Add(1, "orders", claim.Unprotected, 1, claim.FromTime(f.now))
		f.step()
	}
	if n := f.backlog.cells(); n > pendingMinutesMax+1 {
		t.Errorf("%d cells in the backlog, want at most pendingMinutesMax+1", n)
	}
	f.rows.write = nil
	f.step()
	f.step()
	f.mustTotal(1, day, minutes)
	// There was one claim a minute. An hour's report covers 60 minutes and the current one.
	f.mustTotal(1, time.Hour, 61)
	f.mustTotal(activity.Installation, time.Hour, 61)
}

// As the backlog grows, it merges undeclared names, then minutes, then new declared names.
// Each expected string lists the names of each pending minute. "" is the overflow name.
func TestFullBacklogLosesDetailButNoCounts(t *testing.T) {
	t.Parallel()
	filler := Rollup{}
	for i := range 1000 {
		filler.Add(fmt.Sprint(i), &Counts{})
	}
	for size, want := range map[int]string{
		0:                    `["orders"] ["typo" "mail"]`,
		backlogUndeclaredMax: `["orders"] ["" "mail"]`,
		backlogMinutesMax:    `["" "mail" "orders"]`,
		backlogCellsMax:      `["" "orders"]`,
	} {
		f := newFixture(t, 2, "mail")
		f.grant(1, "orders", 1)
		f.collect()
		// Another tenant fills the backlog with size cells.
		other := f.backlog.of(2)
		other.sealed = map[minute]Rollup{}
		for m := range minute(size / len(filler)) {
			other.sealed[m] = filler
		}
		f.now = f.now.Add(time.Minute)
		f.grant(1, "mail", 2)
		f.grant(1, "typo", 3)
		f.collect()
		var got []string
		open, sum := f.backlog.of(1).open, int64(0)
		for _, m := range slices.Sorted(maps.Keys(open)) {
			total := open[m].Total()
			got, sum = append(got, fmt.Sprintf("%q", open[m].Busiest())), sum+total.Total()
		}
		if strings.Join(got, " ") != want || sum != 6 {
			t.Errorf("%d cells: %d claims in %v, want 6 in %s", size, sum, got, want)
		}
	}
}

func TestDeletedTenantGetsNoRows(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2)
	f.grant(2, "orders", 4)
	f.directory.Swap(tableOf(t, 1))
	f.step()
	r, err := f.InstallationReport(t.Context(), time.Hour)
	if err != nil || f.countRows(2, "t") != 0 || len(f.backlog.tenants) != 0 || r.Names[Overflow].Total() != 4 {
		t.Errorf("%d rows, report %v, error %v; want no rows or backlog, and 4 claims under Overflow", f.countRows(2, "t"), r, err)
	}
}

// In an outage, a server may let claims run unprotected. It later reconciles those runs with the store.
func TestReconciledRunsAreNotTraffic(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	f.Add(1, "orders", claim.Unprotected, 2, claim.FromTime(f.now))
	f.AddReconciled(3, claim.FromTime(f.now))
	f.step()
	got, err := f.FailOpen(t.Context(), time.Hour)
	if err != nil || got.Unprotected != 2 || got.Reconciled != 3 || !got.Last.Equal(f.now.Truncate(time.Minute)) {
		t.Errorf("FailOpen = %+v, %v; want 2 unprotected and 3 reconciled in this minute", got, err)
	}
	if r, err := f.InstallationReport(t.Context(), time.Hour); err != nil || len(r.Names) != 1 || r.Names["t1"].Total() != 2 {
		t.Errorf("report = %v, %v; want only tenant t1's 2 claims", r, err)
	}
}

func (f *fixture) pruneRound() {
	f.pruning.wait = 0
	for f.step(); len(f.pruning.tenants) > 0; {
		f.step()
	}
}

func TestPruningKeepsOnlyEachTiersRecentRows(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 2)
	f.grant(2, "orders", 1) // and never again
	f.cfg.StoredBytes = func(claim.TenantID) int64 { return 1 }
	for range 2*pruneRowsMax + 50 {
		f.now = f.now.Add(2 * day)
		f.refuse(1, "orders", 1)
		_ = f.drain(t.Context())
	}
	f.rows.write = unavailable
	f.pruneRound()
	f.rows.write = nil
	f.pruneRound()
	for _, tier := range allTiers {
		// The index is the tenant ID. Tenant 2's only claim is too old for every tier.
		for id, want := range []int{tier.keep + 1, tier.keep + 1, 0} {
			for _, prefix := range []string{tier.prefix, refusals.key(tier.prefix)} {
				if got := f.countRows(claim.TenantID(id), prefix); got != want {
					t.Errorf("tenant %d has %d rows in %s, want %d", id, got, prefix, want)
				}
			}
		}
	}
	if got, want := f.countRows(activity.Installation, usagePrefix), 2*(monthTier.keep+1); got != want {
		t.Errorf("%d usage rows, want %d", got, want)
	}
	// A claim every 2 days gives 16 in a range of 30 days, with both ends.
	f.mustTotal(1, RangeMax, 16)
}

func TestClockJumpKeepsHistory(t *testing.T) {
	t.Parallel()
	for _, years := range []int{10, -10, -50} {
		f := newFixture(t, 1)
		for range 300 {
			f.now = f.now.Add(time.Minute)
			f.grant(1, "orders", 1)
			_ = f.drain(t.Context())
		}
		before := f.now
		f.now = f.now.AddDate(years, 0, 0)
		f.grant(1, "orders", 7)
		f.pruneRound()
		f.mustTotal(1, time.Hour, 7)

		f.now = before
		f.grant(1, "orders", 1)
		f.pruneRound()
		// There is one claim in each of 201 minutes, or of all 300, and one more after the jump.
		f.mustTotal(1, 200*time.Minute, 202)
		f.mustTotal(1, RangeMax, 301)
	}
}

func TestUnreadableRowsAreReplaced(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	junk := []byte{formatVersion, 0xff}
	_, err := f.rows.Write(t.Context(), activity.Batch{
		Tenant: 1, Guard: activity.Row{Key: guardKey, Value: junk}, Puts: []activity.Row{{Key: seriesTiers[0].key(f.now), Value: junk}},
	})
	if err != nil {
		t.Fatal(err)
	}
	f.mustTotal(1, time.Hour, 0)
	f.grant(1, "orders", 1)
	f.step()
	f.mustTotal(1, time.Hour, 1)
}

// The bytes are what released servers have stored.
func TestRollupsAndKeysKeepTheirStoredFormat(t *testing.T) {
	t.Parallel()
	const value = "\x01" + "\x00\x01\x03" + "\x02ab\x06\xac\x02\x01"
	want := Rollup{Overflow: &Counts{claim.Undecided: 3}, "ab": &Counts{claim.Granted: 300, claim.Duplicate: 1}}
	if got := string(want.encode()); got != value {
		t.Errorf("encoded as %q, want %q", got, value)
	}
	// The last entry has a decision that this release does not know.
	entries, err := decodeRollup(nil, []byte(value+"\x01c\x82\x80\x01\x05\x09"))
	if got := rollupOf(entries); err != nil || got.Total() != (Counts{claim.Undecided: 3, claim.Granted: 305, claim.Duplicate: 1}) {
		t.Errorf("decoded as %v (error %v), want the known decisions summed and the unknown one skipped", got.Total(), err)
	}
	for _, bad := range []string{"\x02" + value[1:], value[:len(value)-1], "\x01\x09a", "\x01" + strings.Repeat("\xff", 9) + "\x01"} {
		if r, err := decodeRollup(nil, []byte(bad)); err == nil || len(r) > 0 {
			t.Errorf("the corrupt value %q decoded as %v, %v; want an error", bad, r, err)
		}
	}
	at := time.Date(2026, 3, 9, 17, 48, 5, 0, time.UTC)
	for i, want := range []string{"t/month/202603", "t/1m/202603091748", "t/10m/202603091740", "t/1h/202603091700", "t/6h/202603091200"} {
		if got := allTiers[i].key(at); got != want {
			t.Errorf("key %s, want %s", got, want)
		}
	}
}

func TestGuardRowKeepsItsStoredFormat(t *testing.T) {
	t.Parallel()
	const value = "\x01\x08" + "\x02w1\xac\x02"
	stored := guard{revision: 7, flushes: []flushID{{"w1", 300}}}
	if got := string(stored.nextRow().Value); got != value {
		t.Errorf("encoded as %q, want %q", got, value)
	}
	if g, err := decodeGuard([]byte(value)); err != nil || g.revision != 8 || len(g.flushes) != 1 || g.flushes[0] != stored.flushes[0] {
		t.Errorf("decoded as %v (error %v), want revision 8 with the same flush", g, err)
	}
	for _, bad := range []string{"\x02" + value[1:], value[:len(value)-1], value[:1]} {
		if g, err := decodeGuard([]byte(bad)); err == nil || g.revision != 0 || len(g.flushes) > 0 {
			t.Errorf("the corrupt value %q decoded as %v, %v; want an error", bad, g, err)
		}
	}
}

func TestShutdownFlushesAllTenantsWithinATimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const tenants = 3 * flushTenantsMax
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		f := newFixture(t, tenants)
		for id := range claim.TenantID(tenants) {
			f.grant(id+1, "orders", 1)
		}
		if err := f.Run(canceled); err != nil {
			t.Fatal(err)
		}
		for id := range claim.TenantID(tenants) {
			f.mustTotal(id+1, RangeMin, 1)
		}

		f = newFixture(t, 1)
		f.rows.write = func(ctx context.Context, _ activity.Batch) (bool, error) {
			<-ctx.Done()
			return false, storage.ErrUnknown
		}
		f.grant(1, "orders", 1)
		start := time.Now()
		if err := f.Run(canceled); err != nil || time.Since(start) != flushTimeout {
			t.Errorf("with a store that hangs, Run returned %v after %v, want nil after flushTimeout", err, time.Since(start))
		}
	})
}

func TestAddDoesNotAllocate(t *testing.T) {
	f := newFixture(t, 1)
	for i := range tenantUndeclaredMax + 1 {
		f.grant(1, fmt.Sprint(i), 1)
	}
	for _, name := range []string{"orders", "0", "overflows"} {
		if n := testing.AllocsPerRun(100, func() { f.grant(1, name, 1) }); n != 0 {
			t.Errorf("%s: %v allocations, want 0", name, n)
		}
	}
}

func BenchmarkAdd(b *testing.B) {
	f := newFixture(b, 1)
	now := claim.FromTime(f.now)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			f.Add(1, "orders", claim.Granted, 1, now)
		}
	})
}

// The report has the most steps that a report can have.
func BenchmarkReport(b *testing.B) {
	for _, consumers := range []int{10, 200} {
		b.Run(fmt.Sprint(consumers, " consumers"), func(b *testing.B) {
			var names []string
			for i := range consumers {
				names = append(names, fmt.Sprint("consumer-", i))
			}
			f := newFixture(b, 1, names...)
			for range stepsMax + 1 {
				f.now = f.now.Add(time.Minute)
				for _, name := range names {
					f.grant(1, name, 1000)
				}
				f.step()
			}
			for b.Loop() {
				f.report(1, stepsMax*time.Minute)
			}
		})
	}
}
