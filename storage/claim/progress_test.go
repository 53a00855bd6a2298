package claim

import (
	"bytes"
	"encoding/binary"
	"math"
	"reflect"
	"testing"
	"time"
)

const delay = 10 * time.Minute

var (
	note  = []byte("second try")
	dueAt = t0.Add(delay)
	// failure is what attempt 1 of liveRecord leaves if it fails at t0.
	failure = Progress{Reported: 1, At: t0, NotBefore: dueAt, Note: note}
	gaveUp  = Progress{Reported: 1, At: t0, NotBefore: Never}
)

func accepting(crashes uint32) func(*Request) {
	return func(r *Request) { r.Gate = &Gate{CrashesMax: crashes} }
}
func restarting(r *Request) { r.Gate = &Gate{Restart: true} }

func restartingAfter(attempt uint32) func(*Request) {
	return func(r *Request) { r.Gate = &Gate{Restart: true, ExpectedAttempt: attempt} }
}

func TestGateDecidesATakeover(t *testing.T) {
	t.Parallel()
	var (
		other     = func(changes ...func(*Request)) Request { return claimBy(otherAttempt, changes...) }
		recovers  = func(r *Request) { r.Recover = Fence(t0) }
		live      = liveRecord()
		failed    = with(live, progressOf(failure))
		scheduled = with(failed, released)
		givenUp   = with(live, released, progressOf(gaveUp))
		crashed   = Progress{Crashes: 1, At: leaseEnd}
		ran       = Progress{At: t0, Note: note}
		dayAhead  = t0.Add(24 * time.Hour)
		ahead     = Progress{Reported: 1, At: dayAhead, NotBefore: dayAhead.Add(delay)}
		second    = func(r *Record) { r.Attempt = 2 }
	)
	for name, c := range map[string]struct {
		rec    Record
		req    Request
		now    Time
		want   Decision
		stored Progress // after a grant
	}{
		"released without a failure":  {with(live, released), other(accepting(0)), t0 + 1, Granted, Progress{}},
		"crash, accepted":             {live, other(accepting(1)), leaseEnd + 1, Granted, crashed},
		"crash, not accepted":         {live, other(accepting(0)), leaseEnd, Deferred, Progress{}},
		"crash, no gate":              {live, other(), leaseEnd, Granted, Progress{}},
		"crash, during the grace":     {with(live, func(r *Record) { r.GraceUntil = dueAt }), other(accepting(0)), leaseEnd, HeldByOther, Progress{}},
		"crash, at the cap":           {with(live, atCap), other(accepting(0)), leaseEnd, Doubtful, Progress{}},
		"crash, under HOLD":           {with(live, holdPolicy), other(accepting(0)), leaseEnd, Doubtful, Progress{}},
		"crash, recovered":            {with(live, inDoubt), other(accepting(1), recovers), dueAt, Granted, crashed},
		"crash, recovery deferred":    {with(live, holdPolicy), other(accepting(0), recovers), dueAt, Deferred, Progress{}},
		"crash, found done":           {with(live, inDoubt), other(accepting(0), recovers, withResult(resultSold)), dueAt, Granted, Progress{}},
		"own expired lease":           {live, claimBy(ownAttempt, accepting(0)), leaseEnd, Granted, Progress{}},
		"just before it is due":       {scheduled, other(accepting(0)), dueAt - 1, Deferred, Progress{}},
		"exactly when it is due":      {scheduled, other(accepting(0)), dueAt, Granted, ran},
		"early, no gate":              {scheduled, other(), t0 + 1, Granted, failure},
		"early, one-shot":             {scheduled, other(accepting(0), withResult(resultSold)), t0 + 1, Granted, Progress{}},
		"early, other content":        {scheduled, other(accepting(0), withDigests(changedDigests)), t0 + 1, Mismatch, Progress{}},
		"early, after a restore":      {scheduled, other(restarting, func(r *Request) { r.Restored = t0 }), t0 + 1, TooOld, Progress{}},
		"failed, lease lives":         {failed, other(restarting), leaseEnd - 1, HeldByOther, Progress{}},
		"failed, lease expired":       {failed, other(accepting(0)), dueAt, Granted, ran},
		"failed, own":                 {failed, claimBy(ownAttempt, accepting(0)), t0 + 1, AttemptEnded, Progress{}},
		"failed, own, lease expired":  {failed, claimBy(ownAttempt, accepting(0)), leaseEnd, AttemptEnded, Progress{}},
		"failed, own, with a result":  {failed, claimBy(ownAttempt, withResult(resultSold)), leaseEnd, Granted, Progress{}},
		"given up":                    {givenUp, other(accepting(9)), expiry - 1, Deferred, Progress{}},
		"given up, restarted":         {givenUp, other(restarting), t0 + 1, Granted, Progress{}},
		"restart of what was seen":    {givenUp, other(restartingAfter(1)), t0 + 1, Granted, Progress{}},
		"restart of an earlier grant": {with(givenUp, second), other(restartingAfter(1)), t0 + 1, Deferred, Progress{}},
		"given up, expired":           {givenUp, other(accepting(0)), expiry, Granted, Progress{}},
		"retried by an operator":      {with(live, released, progressOf(Progress{Reported: 1})), other(accepting(0)), t0 + 1, Granted, Progress{}},
		"clock was ahead":             {with(live, released, progressOf(ahead)), other(accepting(0)), t0, Granted, Progress{At: dayAhead}},
		"clock was ahead, then crash": {with(live, second, progressOf(ahead)), other(accepting(1)), leaseEnd, Granted, crashed},
		"unreadable progress":         {with(live, released, func(r *Record) { r.Progress = []byte{9, 9} }), other(accepting(0)), t0, Granted, Progress{}},
	} {
		via, after, a := decideAndApply(t, c.rec, &c.req, c.now)
		switch {
		case a.Decision != c.want:
			t.Errorf("%s: %v, want %v", name, a.Decision, c.want)
		case c.want == Deferred && (via != "" || a.RetryAfter != a.Standing.DueIn || a.ExpiresAt != c.rec.ExpiresAt):
			t.Errorf("%s: deferred by the write %q, as %+v", name, via, a)
		case c.want == Granted && !bytes.Equal(after.Progress, c.stored.Encode()):
			t.Errorf("%s: stored %+v, want %+v", name, DecodeProgress(after.Progress), c.stored)
		case c.want == Granted && (a.Standing == nil) != (after.Progress == nil):
			t.Errorf("%s: the grant reports %+v for the progress %x", name, a.Standing, after.Progress)
		}
	}
}

func TestStandingIsRelativeToNow(t *testing.T) {
	t.Parallel()
	failed := with(liveRecord(), progressOf(failure))
	for name, c := range map[string]struct {
		rec  Record
		now  Time
		want Standing
	}{
		"running":            {liveRecord(), leaseEnd - 1, Standing{Attempt: 1}},
		"crashed":            {liveRecord(), leaseEnd + 1, Standing{Crashes: 1, Attempt: 1, Age: tick}},
		"in doubt":           {with(liveRecord(), inDoubt), leaseEnd + 1, Standing{Crashes: 1, Attempt: 1, Age: tick}},
		"in a grace period":  {with(liveRecord(), func(r *Record) { r.GraceUntil = dueAt }), leaseEnd, Standing{Attempt: 1}},
		"failed":             {failed, leaseEnd, Standing{Attempt: 1, Age: lease, DueIn: delay - lease, Note: note}},
		"overdue":            {failed, dueAt + 1, Standing{Attempt: 1, Age: delay + tick, Note: note}},
		"given up":           {with(failed, progressOf(gaveUp)), leaseEnd, Standing{Attempt: 1, Age: lease, GivenUp: true}},
		"within the skew":    {failed, t0.Add(-SkewMax), Standing{Attempt: 1, DueIn: delay + SkewMax, Note: note}},
		"beyond the skew":    {failed, t0.Add(-SkewMax) - 1, Standing{Attempt: 1, Age: WindowMax, Note: note}},
		"given up, and skew": {with(failed, progressOf(gaveUp)), t0.Add(-time.Hour), Standing{Attempt: 1, Age: WindowMax, GivenUp: true}},
	} {
		if got := c.rec.Standing(c.now); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestSaveReportsAFailureOnce(t *testing.T) {
	t.Parallel()
	live := liveRecord()
	keeps := Save{Key: key, Attempt: ownAttempt, Fence: Fence(t0), Delay: delay, Note: note}
	releases, otherFence, stranger := keeps, keeps, keeps
	releases.Release, otherFence.Fence, stranger.Attempt = true, Fence(t0)-1, otherAttempt
	for name, c := range map[string]struct {
		rec    Record
		save   Save
		status Status
		state  State
		stored Progress
	}{
		"live":             {live, keeps, OK, InProgress, failure},
		"live, released":   {live, releases, OK, Released, failure},
		"gives up":         {live, Save{Key: key, Attempt: ownAttempt, Fence: Fence(t0), GiveUp: true}, OK, InProgress, gaveUp},
		"after crashes":    {with(live, progressOf(Progress{Crashes: 2, At: 1})), keeps, OK, InProgress, failure},
		"in doubt":         {with(live, inDoubt), keeps, OK, InDoubt, failure},
		"doubt, released":  {with(live, inDoubt), releases, OK, Released, failure},
		"already released": {with(live, released), releases, OK, Released, failure},
		"already failed":   {with(live, progressOf(gaveUp)), releases, OK, InProgress, gaveUp},
		"after a retry":    {with(live, released, progressOf(Progress{Reported: 1})), keeps, OK, Released, Progress{Reported: 1}},
		"another fence":    {live, otherFence, Stale, InProgress, Progress{}},
		"another attempt":  {live, stranger, Stale, InProgress, Progress{}},
		"completed":        {with(live, completed), keeps, Stale, Completed, Progress{}},
		"forgotten":        {with(live, forgotten), keeps, Stale, Forgotten, Progress{}},
		"without a record": {Record{}, keeps, Stale, Absent, Progress{}},
	} {
		rec := c.rec
		reply, swap := c.save.Rule(&rec, t0)
		if swap.Kind != NoSwap {
			rec, _ = swap.Apply(&c.rec, t0, 0)
			reply, swap = c.save.Rule(&rec, t0)
		}
		if swap.Kind != NoSwap || reply != (Reply{Status: c.status, State: c.state, ExpiresAt: c.rec.ExpiresAt}) {
			t.Errorf("%s: %+v and swap %d, want %v in %v", name, reply, swap.Kind, c.status, c.state)
		}
		if !bytes.Equal(rec.Progress, c.stored.Encode()) || rec.LeaseUntil != c.rec.LeaseUntil {
			t.Errorf("%s: stored %+v with a lease until %d, want %+v", name, DecodeProgress(rec.Progress), rec.LeaseUntil, c.stored)
		}
	}
}

func TestRetryOfAReleasedRecord(t *testing.T) {
	t.Parallel()
	plain := with(liveRecord(), released)
	for name, c := range map[string]struct {
		rec  Record
		seen State
		want Ruling
	}{
		"scheduled":                  {with(plain, progressOf(failure)), Released, SwapAllowed},
		"crashed before":             {with(plain, progressOf(Progress{Crashes: 1, At: t0})), Released, SwapAllowed},
		"its save may be in flight":  {plain, Released, SwapAllowed},
		"already retried":            {with(plain, progressOf(Progress{Reported: 1})), Released, Done},
		"released since it was seen": {plain, InProgress, Done},
		"failed since it was seen":   {with(plain, progressOf(failure)), InProgress, Refused},
	} {
		v := Verb{Kind: ResolveRetry, Key: key, Fence: Fence(t0), State: c.seen}
		ruling, swap := v.Rule(&c.rec, leaseEnd)
		if ruling != c.want {
			t.Errorf("%s: ruling %d, want %d", name, ruling, c.want)
		}
		if after, _ := swap.Apply(&c.rec, leaseEnd, 0); ruling == SwapAllowed && !reflect.DeepEqual(DecodeProgress(after.Progress), Progress{Reported: 1}) {
			t.Errorf("%s: the retry leaves %+v", name, DecodeProgress(after.Progress))
		}
	}
}

// Release 0.2.0 stored a retry in the history only, so the record can be retried a second time.
func TestLatestRetryLiftsARestoreMark(t *testing.T) {
	t.Parallel()
	retriedAt := func(now Time) func(*Record) {
		return func(r *Record) {
			v := Verb{Kind: ResolveRetry, Fence: r.Fence, State: r.State, Actor: "operator"}
			_, swap := v.Rule(r, now)
			*r, _ = swap.Apply(r, now, 0)
		}
	}
	rec := with(liveRecord(), retriedAt(t0+1), progressOf(Progress{}), retriedAt(t0+3))
	req := claimBy(otherAttempt, func(r *Request) { r.Restored = t0 + 2 })
	if via, _, a := decideAndApply(t, rec, &req, leaseEnd); a.Decision != Granted || via != "take over" {
		t.Errorf("%v by %q, want a takeover", a.Decision, via)
	}
}

func TestProgressEncoding(t *testing.T) {
	t.Parallel()
	stored := []byte{1, 2, 3, 4, 0xac, 2, 1, 'n'}
	small := Progress{Crashes: 2, Reported: 3, At: 4, NotBefore: 300, Note: []byte("n")}
	if got := small.Encode(); !bytes.Equal(got, stored) {
		t.Errorf("encoded as %v, want %v", got, stored)
	}
	if got := DecodeProgress(append(stored, "a later field"...)); !reflect.DeepEqual(got, small) {
		t.Errorf("with trailing bytes: %+v, want %+v", got, small)
	}
	if got := new(Progress).Encode(); got != nil {
		t.Errorf("the zero value is encoded as %v", got)
	}
	largest := Progress{Crashes: math.MaxUint32, Reported: math.MaxUint32, At: Never, NotBefore: Never, Note: make([]byte, NoteBytesMax)}
	for _, p := range []Progress{{Crashes: 1}, {Reported: 1}, {At: 1}, {NotBefore: 1}, {Note: note}, failure, largest} {
		if got := DecodeProgress(p.Encode()); !reflect.DeepEqual(got, p) {
			t.Errorf("%+v is read back as %+v", p, got)
		}
	}
	unreadable := [][]byte{
		{2, 1, 1, 1, 1, 0},
		append(binary.AppendUvarint([]byte{1}, math.MaxUint32+2), 0, 0, 0, 0),
		append(binary.AppendUvarint([]byte{1, 0}, math.MaxUint32+2), 0, 0, 0),
		append(binary.AppendUvarint([]byte{1, 0, 0}, math.MaxInt64+1), 0, 0),
		append(binary.AppendUvarint([]byte{1, 0, 0, 0}, math.MaxInt64+1), 0),
	}
	for size := range stored {
		unreadable = append(unreadable, stored[:size])
	}
	for _, b := range unreadable {
		if got := DecodeProgress(b); !reflect.DeepEqual(got, Progress{}) {
			t.Errorf("%v is read as %+v, want no progress", b, got)
		}
	}
}
