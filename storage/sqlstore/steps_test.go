package sqlstore_test

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/transfer"
)

// withSpilledSteps claims an event and saves so many steps that most results leave its row.
func withSpilledSteps(t *testing.T, s storage.Store) claim.Record {
	t.Helper()
	rec := mustFind(t, s.InsertOrGet, []claim.Request{matrixRequest(matrixKeys[0], 1)})[0].Record
	var want []byte
	for i := range 20 {
		name, body := fmt.Sprint("step-", i), bytes.Repeat([]byte{byte(i)}, 300)
		ts := ownerTransition(claim.SaveSteps, rec, nil)
		ts[0].Steps = &claim.StepChange{Base: rec.Steps, Reports: []claim.StepReport{{Name: name, Status: claim.StepFinished, Result: body}}, ResultBytesMax: 1 << 20}
		want = append(want, ts[0].Steps.Plan().Results...)
		rec = mustFind(t, s.Transition, ts)[0].Record
	}
	if rec = mustFind(t, s.Get, matrixKeys[:1])[0].Record; !bytes.Equal(rec.StepResults, want) {
		t.Fatalf("read %d bytes of step results that differ from the %d saved", len(rec.StepResults), len(want))
	}
	return rec
}

func TestSpilledStepResultsEndWithTheirEvent(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*testing.T, storage.Store, *storagetest.Clock, claim.Record){
		"completed": func(t *testing.T, s storage.Store, _ *storagetest.Clock, rec claim.Record) {
			t.Helper()
			mustFind(t, s.Transition, ownerTransition(claim.Complete, rec, smallResult()))
		},
		"forgotten": func(t *testing.T, s storage.Store, clock *storagetest.Clock, rec claim.Record) {
			t.Helper()
			clock.Advance(2 * matrixLease)
			mustFind(t, s.Replace, []claim.Swap{claim.NewSwap(claim.Forget, &rec, nil)})
		},
		"resolved and swept": func(t *testing.T, s storage.Store, clock *storagetest.Clock, rec claim.Record) {
			t.Helper()
			resolve := claim.NewSwap(claim.ResolveComplete, &rec, nil)
			resolve.Result, resolve.Expected = smallResult(), claim.InProgress
			mustFind(t, s.Replace, []claim.Swap{resolve})
			clock.Advance(100 * matrixWindow)
			stats, err := s.Stats(t.Context())
			mustSucceed(t, err)
			for shard := range stats.Shards {
				_, err := s.Sweep(t.Context(), storage.Sweep{Shard: shard, Limit: storage.SweepLimitMax})
				mustSucceed(t, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url, clock := cleanSchema(t), storagetest.NewClock(storagetest.Start)
			s, db := openStore(t, url, clock, time.Hour, nil), newSQLSession(t, url)
			rec := withSpilledSteps(t, s)
			if n := db.queryInt("SELECT coalesce(octet_length(result), 0) FROM claim_records"); n > 2<<10 {
				t.Errorf("the row has %d bytes of step results", n)
			}
			end(t, s, clock, rec)
			if n := db.queryInt("SELECT count(*) FROM claim_bodies"); n != 0 {
				t.Errorf("%d parts are left", n)
			}
		})
	}
}

func TestCopyCarriesSpilledStepResults(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(storagetest.Start)
	source := sqlstore.CopyStore{Store: openStore(t, cleanSchema(t), clock, time.Hour, nil)}
	want := []claim.Record{withSpilledSteps(t, source)}
	var exported []claim.Record
	mustSucceed(t, source.Export(t.Context(), nil, func(b *transfer.Batch) error {
		exported = append(exported, b.Records...)
		return nil
	}))
	_, copied := copyOf(t, clock, exported)
	wantEqualRecords(t, "copy", copied, want)
}
