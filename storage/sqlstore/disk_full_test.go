package sqlstore_test

import (
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

// fillDisk fails every new row of the claim tables as a full disk does. The sequence counts the
// failures, because it is not rolled back.
const fillDisk = `
CREATE SEQUENCE failures;
CREATE FUNCTION no_space() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN PERFORM nextval('failures'); RAISE 'No space left on device' USING ERRCODE = 'disk_full'; END $$;
CREATE TRIGGER no_space AFTER INSERT ON claim_records FOR EACH ROW EXECUTE FUNCTION no_space();
CREATE TRIGGER no_space AFTER INSERT ON claim_bodies FOR EACH ROW EXECUTE FUNCTION no_space()`

const freeDisk = "DROP FUNCTION no_space CASCADE"

func TestFullDiskRefusesOnlyNewClaims(t *testing.T) {
	t.Parallel()
	url, clock := dedicatedSchema(t), storagetest.NewClock(storagetest.Start)
	s, session := openStore(t, url, clock, time.Hour, nil), newSQLSession(t, url)
	reqs := twelveClaims(1)
	const known = 6
	first := mustFind(t, s.InsertOrGet, reqs[:known])
	for i := range reqs {
		reqs[i].Attempt = attemptID(2)
	}
	session.run(fillDisk)

	for range 3 {
		found, err := s.InsertOrGet(t.Context(), reqs)
		mustSucceed(t, err)
		for i, f := range found {
			if i < known && (f.Err != nil || f.Record.Fence != first[i].Record.Fence) {
				t.Errorf("known event %d = %+v, want its record", i, f)
			} else if i >= known && (!errors.Is(f.Err, storage.ErrFull) || errors.Is(f.Err, storage.ErrBusy)) {
				t.Errorf("new event %d: got %v, want ErrFull", i, f.Err)
			}
		}
	}
	if n := session.queryInt("SELECT last_value FROM failures"); n != 1 {
		t.Errorf("%d inserts failed, want one, without retries", n)
	}

	// Duplicates prove nothing about the disk.
	clock.Advance(2 * time.Second)
	mustFind(t, s.InsertOrGet, reqs[:known])
	if err := s.Ready(t.Context()); !errors.Is(err, storage.ErrFull) {
		t.Errorf("Ready = %v, want ErrFull", err)
	}

	session.run(freeDisk)
	if got := mustFind(t, s.InsertOrGet, reqs)[known].Record; got.AttemptID != attemptID(2) {
		t.Errorf("with free space, got %+v, want a grant", got)
	}
	mustSucceed(t, s.Ready(t.Context()))
}

func TestFullDiskFailsNoOtherCallInItsTransaction(t *testing.T) {
	t.Parallel()
	url := dedicatedSchema(t)
	s := openStore(t, url, nil, time.Hour, nil)
	calls := newSharedCalls(t, s)
	newSQLSession(t, url).run(fillDisk)
	calls.wantResults(t, s, [4]error{0: storage.ErrFull})
}

func TestFullDiskStoresACompletionWithoutItsBody(t *testing.T) {
	t.Parallel()
	url := dedicatedSchema(t)
	s := openStore(t, url, nil, time.Hour, nil)
	completion := newSharedCalls(t, s).completions[:1]
	completion[0].Completion = largeResult()
	newSQLSession(t, url).run(fillDisk)
	mustFind(t, s.Transition, completion)
	got := mustFind(t, s.Get, []claim.Key{completion[0].Key})[0].Record
	if got.State != claim.Completed || got.Completion.Omitted != claim.StoreFull || !got.Completion.Same(largeResult()) {
		t.Errorf("got %v with %+v, want the completion with its body omitted as StoreFull", got.State, got.Completion)
	}
}

func TestFullDiskRefusesAStepInsteadOfOmittingItsResult(t *testing.T) {
	t.Parallel()
	url := dedicatedSchema(t)
	s := openStore(t, url, nil, time.Hour, nil)
	rec := mustFind(t, s.InsertOrGet, []claim.Request{matrixRequest(matrixKeys[0], 1)})[0].Record
	newSQLSession(t, url).run(fillDisk)
	if _, err := finishStep(5000)(t.Context(), s, rec); !errors.Is(err, storage.ErrFull) {
		t.Errorf("got %v, want ErrFull", err)
	}
	if got := mustFind(t, s.Get, matrixKeys[:1])[0].Record; got.StepState != claim.NoSteps {
		t.Errorf("got the steps %+v, want none", got.StepsWithResults())
	}
}

func TestCheckSpaceFindsAFullDiskAndStoresNothing(t *testing.T) {
	t.Parallel()
	cfg := sqlstore.Config{URL: dedicatedSchema(t)}
	session := newSQLSession(t, cfg.URL)
	mustSucceed(t, sqlstore.CheckSpace(t.Context(), cfg))
	if n := session.queryInt("SELECT count(*) FROM claim_records"); n != 0 {
		t.Errorf("the check left %d claims, want none", n)
	}
	session.run(fillDisk)
	if err := sqlstore.CheckSpace(t.Context(), cfg); !errors.Is(err, storage.ErrFull) {
		t.Errorf("CheckSpace = %v, want ErrFull", err)
	}
}
