package storagetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// An activity.Store holds each tenant's statistics as ordered key-value rows. Every write batch is
// a compare-and-swap on one row, its guard: it applies only if that row still has the value
// Batch.Was.

// ActivityHandle is an open store with its activity rows and its consumer index.
type ActivityHandle struct {
	Records interface {
		storage.Store
		storage.ConsumerIndex
	}
	Activity activity.Store
}

// ActivityOpener opens an empty store that uses the given clock, and registers its cleanup with t.
// The returned function restarts the store, simulating a crash if the driver can.
type ActivityOpener func(t T, clock *Clock) (h ActivityHandle, reopen func() ActivityHandle)

// RunActivity runs the conformance suite of activity.Store and
// storage.ConsumerIndex, and of storage.Eraser if the store has it, each case in parallel
// on its own store.
func RunActivity(t *testing.T, open ActivityOpener) {
	t.Helper()
	for _, c := range activityCases(open) {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.run(newEnv(t, noStore))
		})
	}
}

// RunActivityCases runs the suite outside `go test`, as RunCases does.
func RunActivityCases(ctx context.Context, w io.Writer, open ActivityOpener) error {
	return runSerially(ctx, w, "activity", activityCases(open))
}

func activityCases(open ActivityOpener) (cases []testCase) {
	add := func(name string, run func(*activityEnv)) {
		cases = append(cases, testCase{name, func(e *env) {
			a := &activityEnv{env: e}
			a.ActivityHandle, a.open = open(e.T, e.clock)
			e.store = a.Records
			run(a)
		}})
	}
	add("activity/guard", activityGuard)
	add("activity/concurrent-writers", activityRace)
	add("activity/random-calls", activityRandom)
	add("activity/limits", activityLimits)
	add("activity/purge", activityPurge)
	add("activity/callers-own-slices", activityOwnership)
	add("consumers/pages", consumerPages)
	add("consumers/every-shard", consumerShards)
	add("consumers/deleted-records", consumerDeletions)
	add("erasure/only-old-tombstones", erasure)
	return cases
}

type activityEnv struct {
	*env
	ActivityHandle
	open func() ActivityHandle
}

func (e *activityEnv) reopen() {
	e.ActivityHandle = e.open()
	e.store = e.Records
}

func activityRow(key, value string) activity.Row { return activity.Row{Key: key, Value: []byte(value)} }

// lastKey sorts after every other valid key.
var lastKey = strings.Repeat("\xff", activity.KeyBytesMax)

func (e *activityEnv) write(b activity.Batch, want bool) {
	e.Helper()
	if applied, err := e.Activity.Write(e.Context(), b); err != nil || applied != want {
		e.Fatalf("Write over %q: applied %v, %v; want %v", b.Was, applied, err, want)
	}
}

func (e *activityEnv) wantRange(r activity.Range, want []activity.Row) {
	e.Helper()
	if got, err := e.Activity.Range(e.Context(), r); err != nil || !reflect.DeepEqual(got, want) {
		e.Fatalf("Range(%.200s): %d rows, %v; want %d\n got %.500s\nwant %.500s",
			fmt.Sprintf("%#v", r), len(got), err, len(want), fmt.Sprintf("%q", got), fmt.Sprintf("%q", want))
	}
}

func (e *activityEnv) wantRows(tenant claim.TenantID, want ...activity.Row) {
	e.Helper()
	e.wantRange(activity.Range{Tenant: tenant, From: "\x00", To: lastKey, Limit: activity.RowsMax}, want)
}

func activityGuard(e *activityEnv) {
	b := activity.Batch{Tenant: testTenant, Guard: activityRow("g", "1"), Was: []byte("0"), Puts: []activity.Row{activityRow("a", "x")}}
	e.write(b, false)
	e.wantRows(testTenant)
	b.Was = nil
	e.write(b, true)
	b.Puts, b.Deletes = []activity.Row{activityRow("b", "y")}, []string{"a", "absent"}
	for _, b.Was = range [][]byte{nil, []byte("0"), []byte("11")} {
		e.write(b, false) // rejected, even though the stored guard equals the batch's new value
	}
	e.wantRows(testTenant, activityRow("a", "x"), activityRow("g", "1"))
	b.Guard, b.Was = activityRow("g", "2"), []byte("1")
	e.write(b, true)
	e.reopen()
	e.wantRows(testTenant, activityRow("b", "y"), activityRow("g", "2"))
}

// activityRace has several writers increment a counter that is kept in the guard row. Each batch
// also adds a row that names its writer. For each increment, only the winning writer's row may be
// stored.
func activityRace(e *activityEnv) {
	const writers, steps = 4, 30
	winners, errs := make([][]activity.Row, writers), make([]error, writers)
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() { winners[w], errs[w] = countTo(e.Context(), e.Activity, steps, strconv.Itoa(w)) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		e.Fatalf("%v", err)
	}
	want := make([]activity.Row, steps)
	for _, rows := range winners {
		for _, row := range rows {
			if want[row.Key[1]].Key != "" {
				e.Fatalf("two writers won step %d", row.Key[1])
			}
			want[row.Key[1]] = row
		}
	}
	e.wantRange(activity.Range{Tenant: testTenant, From: "s", To: "t", Limit: activity.RowsMax}, want)
}

// countTo increments the shared counter until it reaches the given number of steps. It returns the
// rows of the increments that this writer won.
func countTo(ctx context.Context, s activity.Store, steps int, writer string) (won []activity.Row, err error) {
	for range steps + 1 { // in every round, this writer or another advances the counter
		got, err := s.Get(ctx, testTenant, []string{"guard", "copy"})
		if err != nil {
			return nil, err
		}
		if !bytes.Equal(got[0], got[1]) {
			return nil, fmt.Errorf("a Get saw part of a batch: %q", got)
		}
		if len(got[0]) == steps {
			return won, nil
		}
		next, row := strings.Repeat("+", len(got[0])+1), activityRow(string([]byte{'s', byte(len(got[0]))})+writer, writer)
		applied, err := s.Write(ctx, activity.Batch{
			Tenant: testTenant, Guard: activityRow("guard", next), Was: got[0], Puts: []activity.Row{row, activityRow("copy", next)},
		})
		if err != nil {
			return nil, err
		}
		if applied {
			won = append(won, row)
		}
	}
	return nil, errors.New("a write was refused although its guard held")
}

// activityRandom compares the store with activity.Memory, on binary keys that are
// prefixes of each other and on neighbouring tenants.
func activityRandom(e *activityEnv) {
	ctx, rng, model := e.Context(), rand.New(rand.NewPCG(1, 2)), &activity.Memory{}
	tenants := []claim.TenantID{activity.Installation, 255, 256, 1 << 40}
	randomKey := func() string {
		key := make([]byte, 1+rng.IntN(3))
		for i := range key {
			key[i] = "\x00\x01\\\x80\xff"[rng.IntN(5)]
		}
		return string(key)
	}
	guards := map[claim.TenantID][]byte{}
	for step := range 200 {
		b := activity.Batch{Tenant: tenants[rng.IntN(len(tenants))], Guard: activityRow("guard", strconv.Itoa(step))}
		b.Was, guards[b.Tenant] = guards[b.Tenant], b.Guard.Value
		used := map[string]bool{}
		for range rng.IntN(12) {
			switch key := randomKey(); {
			case used[key]:
			case rng.IntN(3) == 0:
				b.Deletes, used[key] = append(b.Deletes, key), true
			default:
				b.Puts, used[key] = append(b.Puts, activity.Row{Key: key, Value: pseudorandomBytes(1+rng.IntN(200), 1)}), true
			}
		}
		e.write(b, true)
		if step%70 == 69 {
			e.reopen()
		}
		r := activity.Range{Tenant: b.Tenant, From: randomKey(), To: randomKey(), Limit: 1 + rng.IntN(40), Reverse: rng.IntN(2) == 0}
		keys := []string{r.To, "guard", r.From, r.To}
		_, errWrite := model.Write(ctx, b)
		rows, errRange := model.Range(ctx, r)
		want, errGet := model.Get(ctx, b.Tenant, keys)
		got, err := e.Activity.Get(ctx, b.Tenant, keys)
		if err = errors.Join(errWrite, errRange, errGet, err); err != nil || !reflect.DeepEqual(got, want) {
			e.Fatalf("Get(%q) = %q, %v; want %q", keys, got, err, want)
		}
		e.wantRange(r, rows)
	}
}

func numberedRows(prefix string, n int) []activity.Row {
	rows := make([]activity.Row, n)
	for i := range rows {
		rows[i] = activityRow(fmt.Sprintf("%s%05d", prefix, i), "v")
	}
	return rows
}

func activityLimits(e *activityEnv) {
	ctx, guard := e.Context(), activityRow("g", "1")
	invalid := func(what string, err error) {
		if !errors.Is(err, activity.ErrInvalid) {
			e.Errorf("%s: error %v, want %v", what, err, activity.ErrInvalid)
		}
	}
	for what, puts := range map[string][]activity.Row{
		"empty key": {activityRow("", "v")}, "long key": {activityRow(lastKey+"x", "v")}, "empty value": {activityRow("a", "")},
		"large value":  {{Key: "a", Value: make([]byte, activity.ValueBytesMax+1)}},
		"repeated key": {guard}, "too many rows": numberedRows("a", activity.RowsMax),
	} {
		_, err := e.Activity.Write(ctx, activity.Batch{Tenant: testTenant, Guard: guard, Puts: puts})
		invalid(what, err)
	}
	_, err := e.Activity.Get(ctx, testTenant, []string{""})
	invalid("Get of an empty key", err)
	for _, r := range []activity.Range{{From: "a", To: "b"}, {From: "a", To: "b", Limit: activity.RowsMax + 1}, {From: "a", Limit: 1}} {
		_, err = e.Activity.Range(ctx, r)
		invalid(fmt.Sprintf("%+v", r), err)
	}
	if got, err := e.Activity.Get(ctx, testTenant, nil); len(got) != 0 || err != nil {
		e.Errorf("Get of no keys: %q, %v", got, err)
	}
	e.wantRows(testTenant)

	rows := numberedRows("a", activity.RowsMax-1)
	for i := range 80 { // more than a driver's buffers hold
		rows[i].Key += lastKey[len(rows[i].Key):]
		rows[i].Value = pseudorandomBytes(activity.ValueBytesMax, 2)
	}
	e.write(activity.Batch{Tenant: testTenant, Guard: guard, Puts: rows}, true)
	e.reopen()
	e.wantRows(testTenant, append(rows, guard)...)
}

func activityPurge(e *activityEnv) {
	kept := activityRow("kept", "1")
	for _, tenant := range append([]claim.TenantID{activity.Installation}, otherTenants...) {
		e.write(activity.Batch{Tenant: tenant, Guard: kept}, true)
	}
	for _, guard := range []string{"\x00", lastKey} {
		e.write(activity.Batch{Tenant: testTenant, Guard: activityRow(guard, "1"), Puts: numberedRows(guard[:1], activity.RowsMax-2)}, true)
	}
	// The tenant has 2 × (RowsMax − 1) rows, and each call deletes up to RowsMax.
	for _, want := range []int{activity.RowsMax, activity.RowsMax - 2, 0} {
		if got, err := e.Activity.Purge(e.Context(), testTenant); got != want || err != nil {
			e.Fatalf("Purge: %d, %v; want %d", got, err, want)
		}
	}
	e.reopen()
	e.wantRows(testTenant)
	for _, tenant := range append([]claim.TenantID{activity.Installation}, otherTenants...) {
		e.wantRows(tenant, kept)
	}
}

// activityOwnership checks that the store shares no memory with the slices that it gets or returns.
func activityOwnership(e *activityEnv) {
	guard := activityRow("g", "1")
	e.write(activity.Batch{Tenant: testTenant, Guard: guard}, true)
	values, errGet := e.Activity.Get(e.Context(), testTenant, []string{"g"})
	rows, errRange := e.Activity.Range(e.Context(), activity.Range{Tenant: testTenant, From: "g", To: "h", Limit: 1})
	if err := errors.Join(errGet, errRange); err != nil {
		e.Fatalf("%v", err)
	}
	guard.Value[0], values[0][0], rows[0].Value[0] = 0, 0, 0
	e.wantRows(testTenant, activityRow("g", "1"))
}
