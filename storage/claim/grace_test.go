package claim

import (
	"testing"
	"time"
)

const graceEnd = leaseEnd + Time(time.Minute/time.Microsecond)

// inGrace is a lease that expired during an outage of Warifu.
func inGrace(r *Record) { r.GraceUntil = graceEnd }

func TestOtherAttemptsWaitUntilTheGracePeriodEnds(t *testing.T) {
	t.Parallel()
	recovers := func(r *Request) { r.Recover = Fence(t0) }
	waits := Answer{Decision: HeldByOther, RetryAfter: tick, ExpiresAt: expiry}
	last := graceEnd.Add(-tick)
	runClaimRows(t, []claimRow{
		{"Regrant", with(liveRecord(), inGrace), claimBy(otherAttempt), last, "", waits},
		{"Hold", with(liveRecord(), inGrace, holdPolicy), claimBy(otherAttempt), last, "", waits},
		{"at the cap", with(liveRecord(), inGrace, atCap), claimBy(otherAttempt), last, "", waits},
		{"recovery", with(liveRecord(), inGrace, holdPolicy), claimBy(otherAttempt, recovers), last, "", waits},
		{"Hold, afterwards", with(liveRecord(), inGrace, holdPolicy), claimBy(otherAttempt), graceEnd, "", Answer{Decision: Doubtful}},
		{"Own, Regrant", with(liveRecord(), inGrace), claimBy(ownAttempt), last, "renew", sameGrant(lease)},
	})
	if via, _, _ := decideAndApply(t, with(liveRecord(), inGrace), new(claimBy(otherAttempt)), graceEnd); via != "take over" {
		t.Errorf("after the grace period, written by %q, want a takeover", via)
	}
}

func TestRecordDoesNotExpireInItsGracePeriod(t *testing.T) {
	t.Parallel()
	rec := with(liveRecord(), func(r *Record) { r.GraceUntil = expiry + 1 })
	if rec.Expired(expiry) || !rec.Expired(expiry+1) {
		t.Errorf("expired = %v and then %v, want only the second", rec.Expired(expiry), rec.Expired(expiry+1))
	}
}

func TestOperatorSeesAClaimInItsGracePeriodAsInProgress(t *testing.T) {
	t.Parallel()
	stored := with(liveRecord(), holdPolicy)
	read := with(stored, inGrace)
	retry := Verb{Kind: ResolveRetry, Key: key, Fence: Fence(t0), State: InDoubt}
	if ruling, _ := retry.Rule(&read, leaseEnd); ruling != Refused {
		t.Errorf("ruling on a retry as in doubt = %v, want Refused", ruling)
	}
	complete := Verb{Kind: ResolveComplete, Key: key, Fence: Fence(t0), State: InProgress, Result: resultSold}
	_, swap := complete.Rule(&read, leaseEnd)
	if next, ok := swap.Apply(&stored, leaseEnd, 0); !ok || next.State != Completed {
		t.Errorf("completing it as unfinished: applied = %v, state = %v, want COMPLETED", ok, next.State)
	}
}
