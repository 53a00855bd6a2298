package sealed

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

var stepSecret = []byte(strings.Repeat("card 4242 ", 100)) // long enough to be compressed

func (b *fixture) stepChange(source claim.StepSource, base []byte, name string) *claim.StepChange {
	return &claim.StepChange{
		Base: base, Source: source, At: claim.FromTime(b.clock.Now()), ResultBytesMax: claim.ResultBytesMax,
		Reports: []claim.StepReport{{Name: name, Status: claim.StepFinished, Result: stepSecret}},
	}
}

// claimAndFinishStep returns the record with the step "charge".
func (b *fixture) claimAndFinishStep(s *Store, k claim.Key) claim.Record {
	b.t.Helper()
	rec := b.onlyRecord(s.InsertOrGet(b.t.Context(), []claim.Request{request(k, 1)}))
	save := claim.Transition{Kind: claim.SaveSteps, Key: k, Attempt: rec.AttemptID, Fence: rec.Fence, Steps: b.stepChange(claim.ByWorker, nil, "charge")}
	return b.onlyRecord(s.Transition(b.t.Context(), []claim.Transition{save}))
}

func (b *fixture) wantStep(s storage.Store, k claim.Key, omitted claim.Omission) {
	b.t.Helper()
	want := stepSecret
	if omitted != claim.NotOmitted {
		want = nil
	}
	rec := b.get(s, k).Record
	if got := rec.StepsWithResults(); len(got) != 1 || got[0].Status != claim.StepFinished || got[0].Omitted != omitted || !bytes.Equal(got[0].Result, want) {
		b.t.Fatalf("steps = %+v, want a finished one with the omission %d", got, omitted)
	}
}

func TestStepResultIsEncryptedAndOutlastsItsGrant(t *testing.T) {
	t.Parallel()
	b, k := newFixture(t), key(1, "own", "e")
	rec := b.claimAndFinishStep(b.Store, k)
	if raw := b.get(b.rawStore, k).Record; bytes.Contains(raw.StepResults, []byte("4242")) {
		t.Errorf("the store has the plaintext: %q", raw.StepResults)
	}
	b.wantStep(b.rawStore, k, claim.Unreadable)
	b.clock.Advance(time.Minute)
	taken := b.onlyRecord(b.Replace(t.Context(), []claim.Swap{claim.NewSwap(claim.TakeOver, &rec, new(request(k, 2)))}))
	if got := taken.StepsWithResults(); taken.Attempt != 2 || !bytes.Equal(got[0].Result, stepSecret) {
		t.Errorf("attempt %d got the steps %+v", taken.Attempt, got)
	}
}

func TestStepResultDoesNotDecryptForAnotherEventOrStep(t *testing.T) {
	t.Parallel()
	b, k := newFixture(t), key(1, "own", "e")
	b.claimAndFinishStep(b.Store, k)
	result := claim.DecodeStepResults(b.get(b.rawStore, k).Record.StepResults)[0]
	if _, err := b.openStep(t.Context(), new(key(1, "own", "other")), &result); err == nil {
		t.Error("it decrypts for another event")
	}
	result.Name = "refund"
	if _, err := b.openStep(t.Context(), &k, &result); err == nil {
		t.Error("it decrypts for another step")
	}
}

func TestShreddedStepStaysFinished(t *testing.T) {
	t.Parallel()
	b, encrypted, plain := newFixture(t), key(1, "own", "encrypted"), key(1, "own", "plain")
	unencrypted, err := New(Config{Store: b.rawStore, Keys: b.ring, WritePlain: true})
	if err != nil {
		t.Fatal(err)
	}
	b.claimAndFinishStep(b.Store, encrypted)
	b.claimAndFinishStep(unencrypted, plain)
	b.wantStep(b.Store, plain, claim.NotOmitted)
	if err := b.ring.Shred(t.Context(), 1, "own", 0, auditReason()); err != nil {
		t.Fatal(err)
	}
	b.wantStep(b.Store, encrypted, claim.Shredded)
	b.wantStep(b.Store, plain, claim.Shredded)
}

func TestStepIsRefusedWithoutAKeyAndKeptWhenResent(t *testing.T) {
	t.Parallel()
	b, k, other := newFixture(t), key(1, "own", "e"), key(1, "own", "other")
	b.kms.setFailure(errKMS, false)
	rec := b.onlyRecord(b.InsertOrGet(t.Context(), []claim.Request{request(k, 1)}))
	save := []claim.Transition{{Kind: claim.SaveSteps, Key: k, Attempt: rec.AttemptID, Fence: rec.Fence, Steps: b.stepChange(claim.ByWorker, nil, "charge")}}
	if found, err := b.Transition(t.Context(), save); err != nil || !errors.Is(found[0].Err, storage.ErrUnavailable) || len(b.get(b.Store, k).Record.Steps) > 0 {
		t.Fatalf("Transition = %+v, %v; want ErrUnavailable and no step", found, err)
	}

	correction := claim.NewSwap(claim.ResolveRetry, &rec, nil)
	correction.Steps = b.stepChange(claim.ByOperator, rec.Steps, "charge")
	unrelated := b.onlyRecord(b.InsertOrGet(t.Context(), []claim.Request{request(other, 1)}))
	found, err := b.Replace(t.Context(), []claim.Swap{correction, claim.NewSwap(claim.ResolveRetry, &unrelated, nil)})
	if err != nil || found[0].Err == nil || !found[1].Applied {
		t.Errorf("Replace = %+v, %v; want only the correction to fail", found, err)
	}

	b.kms.setFailure(nil, false)
	b.clock.Advance(time.Minute)
	b.onlyRecord(b.Transition(t.Context(), save))
	b.wantStep(b.Store, k, claim.NotOmitted)
}
