package pebble

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// The records are in memory, in several tables, absent, forgotten in memory but still in
// a table, or have an out-of-line body.
func TestBatchGetReturnsTheSameAsSingleGets(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	rng := testRng()
	var keys, stored []claim.Key
	for n := range 24 {
		rec := claimOne(t, s, fmt.Sprintf("%d-event", (n*7)%24), rng)
		switch n % 4 {
		case 1:
			done := claim.Completion{Outcome: claim.Succeeded, Body: []byte(strings.Repeat("x", n+1))}.Summed()
			mustTransition(t, s, claim.Complete, rec, &done)
		case 2:
			done := claim.Completion{Outcome: claim.Succeeded, Body: []byte(strings.Repeat("y", inlineBodyMax+n))}.Summed()
			mustTransition(t, s, claim.Complete, rec, &done)
		}
		stored = append(stored, rec.Key)
		keys = append(keys, rec.Key, claim.Key{Tenant: rec.Key.Tenant, Consumer: rec.Key.Consumer, EventID: rec.Key.EventID + "-not"})
		if n%9 == 8 { // some of each kind go to a table
			insertMany(t, s, fmt.Sprint("filling-", n), 2*claim.BatchItemsMax)
		}
	}
	forgotten := s.mustGet(t, "7-event")
	mustSwap(t, s, claim.NewSwap(claim.Forget, &forgotten, nil))
	together, err := s.Get(t.Context(), keys)
	if err != nil {
		t.Fatal(err)
	}
	if n := countOnlyInEngine(s, stored); n < iteratorReadsMin || n == len(stored) {
		t.Fatalf("%d of %d records are in tables, but the test needs a mix of tables and memory", n, len(stored))
	}
	for i, key := range keys {
		alone, err := s.Get(t.Context(), []claim.Key{key})
		if err != nil {
			t.Fatal(err)
		}
		got, want := &together[i].Record, &alone[0].Record
		if got.State != want.State || got.Key != want.Key || got.AttemptID != want.AttemptID || (got.Completion == nil) != (want.Completion == nil) {
			t.Errorf("%s is %+v in the batch, but %+v alone", key.EventID, got, want)
		} else if got.Completion != nil && string(got.Completion.Body) != string(want.Completion.Body) {
			t.Errorf("%s has a body of %d bytes, alone of %d", key.EventID, len(got.Completion.Body), len(want.Completion.Body))
		}
		if wantPresent := !strings.HasSuffix(key.EventID, "-not"); wantPresent != (got.State != claim.Absent) {
			t.Errorf("%s is %v, want Absent for exactly the keys that end in -not", key.EventID, got.State)
		}
	}
}

// countOnlyInEngine counts the keys that are in no memtable.
func countOnlyInEngine(s *Store, keys []claim.Key) (n int) {
	ks, err := s.encodeKeys(len(keys), func(i int) *claim.Key { return &keys[i] })
	if err != nil {
		return 0
	}
	defer ks.free()
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range keys {
		if s.memtableValue(ks.hashes[i], ks.key(i)) == nil {
			n++
		}
	}
	return n
}

// The record must not pass for an absent one.
func TestBatchGetReportsAnUndecodableRecordAsCorrupt(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	var keys []claim.Key
	for n := range 2 * iteratorReadsMin {
		keys = append(keys, testRequest(fmt.Sprint("event-", n), claim.AttemptID{}).Key)
	}
	if err := s.db.Set(appendRecordKey(nil, &keys[3]), []byte("no record"), pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Get(t.Context(), keys); !errors.Is(err, storage.ErrDamaged) {
		t.Fatalf("Get = %v, want %v", err, storage.ErrDamaged)
	}
}
