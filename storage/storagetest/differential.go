package storagetest

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Backend is a store under differential test. The test applies a random sequence of operations to
// it and to Model, the in-memory reference store, and compares the results.
type Backend struct {
	Open Opener
	// Reopen restarts a store that Open returned. If it is nil, the store is never restarted.
	Reopen func(t T, store storage.Store, clock *Clock, grace time.Duration) storage.Store
	// FencesFloat allows the store to issue larger fencing tokens than the model, as a store may
	// after a restart. Only the order of the tokens is then compared.
	FencesFloat bool
	// ForwardOnly keeps the test from moving the clock backward, for all backends. Document why if
	// you set it.
	ForwardOnly bool
}

// differentialStore sends each call to the model and to every backend, and fails the test if their
// results differ. It returns the model's result.
type differentialStore struct {
	t     T
	clock *Clock
	grace time.Duration
	*Model
	backends []*openBackend
}

type openBackend struct {
	name string
	Backend
	store storage.Store
	// fences maps the model's fencing tokens to the store's, if FencesFloat is set.
	fences map[claim.Key]map[claim.Fence]claim.Fence
}

func newDifferentialStore(t T, backends map[string]Backend, clock *Clock, grace time.Duration) *differentialStore {
	d := &differentialStore{t: t, clock: clock, grace: grace, Model: NewModel(clock.Now, grace)}
	for _, name := range slices.Sorted(maps.Keys(backends)) {
		b := backends[name]
		d.backends = append(d.backends, &openBackend{
			name: name, Backend: b, store: b.Open(t, clock, grace), fences: map[claim.Key]map[claim.Fence]claim.Fence{},
		})
	}
	return d
}

func (d *differentialStore) reopen() {
	d.Model = d.Model.Reopen()
	for _, b := range d.backends {
		if b.Reopen != nil {
			b.store = b.Reopen(d.t, b.store, d.clock, d.grace)
		}
	}
}

func (d *differentialStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	want, err := d.Model.InsertOrGet(ctx, reqs)
	for _, b := range d.backends {
		got, gotErr := b.store.InsertOrGet(ctx, reqs)
		d.wantSame(b, "InsertOrGet", want, err, got, gotErr)
	}
	return want, err
}

func (d *differentialStore) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	want, err := d.Model.Get(ctx, keys)
	for _, b := range d.backends {
		got, gotErr := b.store.Get(ctx, keys)
		d.wantSame(b, "Get", want, err, got, gotErr)
	}
	return want, err
}

func (d *differentialStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	want, err := d.Model.Transition(ctx, ts)
	for _, b := range d.backends {
		translated := slices.Clone(ts)
		for i := range translated {
			translated[i].Fence = b.fence(translated[i].Key, translated[i].Fence)
		}
		got, gotErr := b.store.Transition(ctx, translated)
		d.wantSame(b, "Transition", want, err, got, gotErr)
	}
	return want, err
}

func (d *differentialStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	want, err := d.Model.Replace(ctx, swaps)
	for _, b := range d.backends {
		translated := slices.Clone(swaps)
		for i := range translated {
			translated[i].Fence = b.fence(translated[i].Key, translated[i].Fence)
		}
		got, gotErr := b.store.Replace(ctx, translated)
		d.wantSame(b, "Replace", want, err, got, gotErr)
	}
	return want, err
}

func (d *differentialStore) wantSame(b *openBackend, method string, want []storage.Found, wantErr error, got []storage.Found, gotErr error) {
	d.t.Helper()
	if wantErr != nil || gotErr != nil || len(want) != len(got) {
		d.t.Fatalf("%s of %s: %d items, error %v; the model %d items, error %v", method, b.name, len(got), gotErr, len(want), wantErr)
	}
	for i := range want {
		g, w := got[i], want[i]
		g.Record = d.normalizeFence(b, g.Record, w.Record)
		if g.Err != nil || g.Applied != w.Applied || g.Now != w.Now || !SameRecord(g.Record, w.Record) {
			d.t.Fatalf("%s of %s, item %d\nthe store applied %t at %v, error %v, %s\nthe model applied %t at %v, %s",
				method, b.name, i, g.Applied, g.Now.Std(), g.Err, show(g.Record), w.Applied, w.Now.Std(), show(w.Record))
		}
	}
}

// normalizeFence implements FencesFloat. It checks that the backend's fencing token is consistent
// with its earlier ones for the key, and returns the backend's record with the model's token.
func (d *differentialStore) normalizeFence(b *openBackend, got, want claim.Record) claim.Record {
	d.t.Helper()
	if !b.FencesFloat || got.State == claim.Absent || want.State == claim.Absent {
		return got
	}
	fences := b.fences[want.Key]
	if fences == nil {
		fences = map[claim.Fence]claim.Fence{}
		b.fences[want.Key] = fences
	}
	known, ok := fences[want.Fence]
	switch {
	case !ok:
		for _, earlier := range fences {
			if got.Fence <= earlier {
				d.t.Fatalf("%s: fence %d of a new grant follows %d", b.name, got.Fence, earlier)
			}
		}
		fences[want.Fence] = got.Fence
	case known != got.Fence:
		return got
	}
	got.Fence = want.Fence
	return got
}

// noFence matches no grant.
const noFence claim.Fence = -1

// fence translates a fencing token from the model's to the backend's.
func (b *openBackend) fence(k claim.Key, f claim.Fence) claim.Fence {
	if !b.FencesFloat {
		return f
	}
	if translated, ok := b.fences[k][f]; ok {
		return translated
	}
	return noFence
}

// sweepAll runs a full sweep on every store and compares the numbers of deleted records. Later
// reads reveal whether they deleted the same ones.
func (d *differentialStore) sweepAll() int {
	d.t.Helper()
	want := d.sweepOne("the model", d.Model)
	for _, b := range d.backends {
		if got := d.sweepOne(b.name, b.store); got != want {
			d.t.Fatalf("%s swept %d records, the model %d", b.name, got, want)
		}
	}
	return want
}

// differentialSweepLimit makes sweeps of a handful of keys take several steps.
const differentialSweepLimit = 2

func (d *differentialStore) sweepOne(name string, store storage.Store) int {
	d.t.Helper()
	ctx := d.t.Context()
	stats, err := store.Stats(ctx)
	if err != nil {
		d.t.Fatalf("Stats of %s: %v", name, err)
	}
	deleted := 0
	for shard := range stats.Shards {
		s := storage.Sweep{Shard: shard, Limit: differentialSweepLimit}
		for step := 0; ; step++ {
			swept, err := store.Sweep(ctx, s)
			if err != nil || step > sweepStepsMax {
				d.t.Fatalf("Sweep of %s, step %d: %v", name, step, err)
			}
			deleted += swept.Deleted
			if s.Cursor = swept.Cursor; s.Cursor == nil {
				break
			}
		}
	}
	return deleted
}

// lapsedAll checks that all stores report the same expired leases, and returns the model's records.
func (d *differentialStore) lapsedAll(step storage.LapseStep) []claim.Record {
	d.t.Helper()
	want := d.lapsedOne("the model", d.Model, step)
	for _, b := range d.backends {
		got := d.lapsedOne(b.name, b.store, step)
		if len(got) != len(want) {
			d.t.Fatalf("Lapsed of %s finds %d records, the model %d: %+v", b.name, len(got), len(want), step)
		}
		for i := range want {
			if rec := d.normalizeFence(b, got[i], want[i]); !SameRecord(rec, want[i]) {
				d.t.Fatalf("Lapsed of %s, record %d\ngot  %s\nwant %s", b.name, i, show(rec), show(want[i]))
			}
		}
	}
	return want
}

// lapsedOne returns the overdue records of all shards, sorted by key because sharding differs
// between stores.
func (d *differentialStore) lapsedOne(name string, store storage.Store, step storage.LapseStep) (all []claim.Record) {
	d.t.Helper()
	stats, err := store.Stats(d.t.Context())
	if err != nil {
		d.t.Fatalf("Stats of %s: %v", name, err)
	}
	for step.Shard = range stats.Shards {
		for n := 0; n == 0 || step.Cursor != nil; n++ {
			lapses, err := store.Lapsed(d.t.Context(), step)
			if err != nil || n > pagesMax {
				d.t.Fatalf("Lapsed of %s, step %d: %v", name, n, err)
			}
			all = append(all, lapses.Records...)
			step.Cursor = lapses.Cursor
		}
	}
	slices.SortFunc(all, func(a, b claim.Record) int { return compareKeys(a.Key, b.Key) })
	return all
}

func (d *differentialStore) listAll(l storage.List) {
	d.t.Helper()
	want := d.listOne("the model", d.Model, l)
	for _, b := range d.backends {
		got := d.listOne(b.name, b.store, l)
		if len(got) != len(want) {
			d.t.Fatalf("List of %s has %d records, the model %d: %+v", b.name, len(got), len(want), l)
		}
		for i := range want {
			if rec := d.normalizeFence(b, got[i], want[i]); !SameRecord(rec, want[i]) {
				d.t.Fatalf("List of %s, record %d\ngot  %s\nwant %s", b.name, i, show(rec), show(want[i]))
			}
		}
	}
}

func (d *differentialStore) listOne(name string, store storage.Store, l storage.List) []claim.Record {
	d.t.Helper()
	var all []claim.Record
	for range pagesMax {
		page, err := store.List(d.t.Context(), l)
		if err != nil {
			d.t.Fatalf("List of %s: %v", name, err)
		}
		all = append(all, page.Records...)
		if l.Cursor = page.Cursor; l.Cursor == nil {
			return all
		}
	}
	d.t.Fatalf("List of %s does not end within %d pages", name, pagesMax)
	return nil
}

func (d *differentialStore) scanAll() {
	d.t.Helper()
	want := d.scanOne("the model", d.Model)
	for _, b := range d.backends {
		if got := d.scanOne(b.name, b.store); !maps.Equal(got, want) {
			d.t.Fatalf("Scan of %s\ngot  %v\nwant %v", b.name, got, want)
		}
	}
}

func (d *differentialStore) scanOne(name string, store storage.Store) map[claim.Key]bool {
	d.t.Helper()
	seen := map[claim.Key]bool{}
	if err := store.Scan(d.t.Context(), func(k claim.Key) error { seen[k] = true; return nil }); err != nil {
		d.t.Fatalf("Scan of %s: %v", name, err)
	}
	return seen
}

func (d *differentialStore) tallyAll(step storage.TenantStep) {
	d.t.Helper()
	want := d.tallyOne("the model", d.Model, step)
	for _, b := range d.backends {
		if got := d.tallyOne(b.name, b.store, step); !maps.Equal(got, want) {
			d.t.Fatalf("Tally of %s, %+v\ngot  %+v\nwant %+v", b.name, step, got, want)
		}
	}
}

func (d *differentialStore) tallyOne(name string, store storage.Store, step storage.TenantStep) map[string]storage.Counts {
	d.t.Helper()
	sum := map[string]storage.Counts{}
	for range pagesMax {
		tallied, err := store.Tally(d.t.Context(), step)
		if err != nil {
			d.t.Fatalf("Tally of %s: %v", name, err)
		}
		for consumer, counts := range tallied.Counts {
			sum[consumer] = sum[consumer].Plus(counts)
		}
		if step.Cursor = tallied.Cursor; step.Cursor == nil {
			return sum
		}
	}
	d.t.Fatalf("Tally of %s does not end within %d steps", name, pagesMax)
	return nil
}

func (d *differentialStore) purgeAll(step storage.TenantStep) int {
	d.t.Helper()
	want := d.purgeOne("the model", d.Model, step)
	for _, b := range d.backends {
		if got := d.purgeOne(b.name, b.store, step); got != want {
			d.t.Fatalf("%s purged %d records, the model %d", b.name, got, want)
		}
	}
	return want
}

func (d *differentialStore) purgeOne(name string, store storage.Store, step storage.TenantStep) (deleted int) {
	d.t.Helper()
	for range pagesMax {
		purged, err := store.Purge(d.t.Context(), step)
		if err != nil {
			d.t.Fatalf("Purge of %s: %v", name, err)
		}
		deleted += purged.Deleted
		if step.Cursor = purged.Cursor; step.Cursor == nil {
			return deleted
		}
	}
	d.t.Fatalf("Purge of %s does not end within %d steps", name, pagesMax)
	return 0
}

// peek reads records from the model alone.
func (d *differentialStore) peek(keys ...claim.Key) []claim.Record {
	d.t.Helper()
	found, err := d.Model.Get(d.t.Context(), keys)
	if err != nil {
		d.t.Fatalf("Get of the model: %v", err)
	}
	recs := make([]claim.Record, len(found))
	for i := range found {
		recs[i] = found[i].Record
	}
	return recs
}
