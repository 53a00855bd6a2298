package pebble

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// The expiry index lists event IDs, which contain "canary" here. Erasing them takes several steps.
func TestEraseTenantRewritesALargeIndex(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	padding := strings.Repeat("canary", 40)
	for n := 0; n*len(padding) < 2*eraseStepBytes; {
		var reqs []claim.Request
		for ; len(reqs) < claim.BatchItemsMax; n++ {
			reqs = append(reqs, testRequest(fmt.Sprint(n, padding), claim.AttemptID{1}))
		}
		if _, err := s.InsertOrGet(t.Context(), reqs); err != nil {
			t.Fatal(err)
		}
	}
	flushAll(t, s)
	purgeAll(t, s, storage.TenantStepMax)
	if err := s.EraseTenant(t.Context(), purgedTenant); err != nil {
		t.Fatal(err)
	}
	it, err := s.db.NewIter(nil)
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if err := s.verifyEntry(it.Key(), it.Value()); err != nil || bytes.Contains(it.Value(), []byte("canary")) {
			t.Errorf("%q has an erased key, or is invalid: %v", it.Key(), err)
		}
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestSweepContinuesAfterATenantIsErasedMidPass(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
	insertForTenant(t, s, purgedTenant, "a", 10)
	kept := insertForTenant(t, s, keptTenant, "a", 10)
	flushAll(t, s)
	purgeAll(t, s, 100)
	clock.Advance(claim.RetentionDefault + claim.SweepGrace + time.Hour)
	first, err := s.Sweep(t.Context(), storage.Sweep{Limit: 5})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.EraseTenant(t.Context(), purgedTenant); err != nil {
		t.Fatal(err)
	}
	if rest, err := s.Sweep(t.Context(), storage.Sweep{Cursor: first.Cursor, Limit: 100}); err != nil || rest.Deleted != len(kept) {
		t.Errorf("%d records were swept, %v; want %d", rest.Deleted, err, len(kept))
	}
}
