package sqlstore

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// old is the write-ahead log position of the store's last commit, and now is the database's state after
// a reconnect. A loss that is not confirmed is possible but unproven. A promotion starts a new
// timeline. recoveredLSN is where recovery ended, or 0 after a clean start. missing counts acknowledged
// transactions that the database lacks, and heartbeat is a counter that the store writes periodically.
func TestWALStateRevealsLostCommits(t *testing.T) {
	t.Parallel()
	old := walPosition{timeline: 1, lsn: 100, writes: 1, heartbeat: 7}
	for name, c := range map[string]struct {
		now             walState
		lost, confirmed bool
	}{
		"clean restart":                                     {walState{timeline: 1, lsn: 200}, false, false},
		"crash recovery":                                    {walState{timeline: 1, lsn: 200, recoveredLSN: 140}, false, false},
		"older disk snapshot":                               {walState{timeline: 1, lsn: 90}, true, true},
		"lossless promotion":                                {walState{timeline: 2, lsn: 200, recoveredLSN: 140}, false, false},
		"lagging standby":                                   {walState{timeline: 2, lsn: 200, recoveredLSN: 90}, true, true},
		"ends before the commit record":                     {walState{timeline: 2, lsn: 200, recoveredLSN: 100}, true, true},
		"a concurrent commit is missing":                    {walState{timeline: 2, lsn: 200, recoveredLSN: 140, missing: 1}, true, true},
		"promoted, then restarted cleanly":                  {walState{timeline: 2, lsn: 200}, true, false},
		"promoted and restarted, with the latest heartbeat": {walState{timeline: 2, lsn: 200, heartbeat: 7}, false, false},
		"with an unacknowledged heartbeat":                  {walState{timeline: 2, lsn: 200, heartbeat: 8}, false, false},
		"with an older heartbeat":                           {walState{timeline: 2, lsn: 200, heartbeat: 6}, true, true},
		"a lagging standby, then a crash":                   {walState{timeline: 2, lsn: 200, recoveredLSN: 140, heartbeat: 6}, true, true},
	} {
		if loss, lost := c.now.lostSince(old); lost != c.lost || loss.Confirmed != c.confirmed {
			t.Errorf("%s: lost %v, %+v; want lost %v, confirmed %v", name, lost, loss, c.lost, c.confirmed)
		}
	}
}

// After a restore, the store compares a write that it remembers with the record that is stored now.
func TestMissingWriteIsLostUnlessSweptErasedOrReplaced(t *testing.T) {
	t.Parallel()
	w := recentWrite{fence: 10, version: 2, written: 5, expiresAt: 100}
	for name, c := range map[string]struct {
		got  storedWrite // zero if absent; erasable means that an operator may have deleted the record
		now  claim.Time  // the record expires at 100, and may be swept from then on
		want writesFound // keptUntil is the time of the latest write that is stored unchanged
	}{
		"unchanged":         {storedWrite{fence: 10, version: 2}, 50, writesFound{keptUntil: 5}},
		"taken over":        {storedWrite{fence: 11, version: 3}, 50, writesFound{}},
		"absent":            {storedWrite{}, 99, writesFound{lost: 1}},
		"completion undone": {storedWrite{fence: 10, version: 1, erasable: true}, 50, writesFound{lost: 1}},
		"an earlier record": {storedWrite{fence: 9, version: 7}, 50, writesFound{lost: 1}},
		"granted again":     {storedWrite{fence: 11, version: 2}, 50, writesFound{lost: 1}},
		"swept":             {storedWrite{}, 100, writesFound{}},
		"erased":            {storedWrite{erasable: true}, 50, writesFound{}},
		"erased, then new":  {storedWrite{fence: 11, version: 1, erasable: true}, 50, writesFound{}},
	} {
		var found writesFound
		if found.add(w, c.got, c.now); found != c.want {
			t.Errorf("%s: got %+v, want %+v", name, found, c.want)
		}
	}
}

// Servers share a verdict on the database's clock: both clocks' readings, and how far ahead the
// database is suspected to be. Each row merges the stored verdict with one server's own.
func TestSharedClockVerdictTracksTheSuspectedJump(t *testing.T) {
	t.Parallel()
	const h = time.Hour
	// at builds a verdict from the database's time, the server's wall clock and the suspected jump.
	at := func(database, host, ahead time.Duration) clockVerdict {
		const start = claim.Time(1 << 50)
		return clockVerdict{Reading: start.Add(database), Host: start.Add(host), Ahead: ahead}
	}
	for name, c := range map[string]struct {
		stored, own clockVerdict
		starting    bool          // the server has just started, so it has only the wall clock to compare with
		ahead       time.Duration // the expected jump: 0 if the clock is trusted, and negative for a jump back
	}{
		"first server":                     {clockVerdict{}, at(0, 0, 0), true, 0},
		"start after a long downtime":      {at(0, 0, 0), at(9*h, 9*h, 0), true, 0},
		"start after a jump":               {at(0, 0, 0), at(9*h, 6*h, 0), true, 3 * h},
		"start with a wrong host clock":    {at(0, 0, 0), at(h/2, -5*h, 0), true, 0},
		"running with a wrong host clock":  {at(0, 0, 0), at(9*h, 6*h, 0), false, 0},
		"first to see a jump":              {at(0, 0, 0), at(3*h, 0, 3*h), false, 3 * h},
		"others suspect the jump":          {at(3*h, 0, 3*h), at(3*h, 3*h, 0), true, 3 * h},
		"others trust the jump":            {at(3*h, 0, 0), at(3*h+h/2, 0, 3*h), false, 0},
		"steady for long enough":           {at(3*h, 0, 3*h), at(3*h+h/4, 0, 3*h), false, 0},
		"start after a jump back":          {at(9*h, 9*h, 0), at(0, 0, 0), true, -9 * h},
		"still behind":                     {at(0, 0, -9*h), at(h/2, h/2, -9*h), false, -9 * h},
		"start after the clock came back":  {at(0, 0, -9*h), at(9*h, 0, 0), true, 0},
		"others repaired the time":         {at(0, 0, 0), at(h/2, 0, -9*h), false, 0},
		"start after a partial correction": {at(9*h, 0, 9*h), at(5*h, 0, 0), true, 5 * h},
		"the jump was corrected":           {at(3*h, 0, 3*h), at(0, 0, 0), true, 0},
	} {
		if got := c.stored.next(c.own, c.starting); got.Ahead != c.ahead {
			t.Errorf("%s: ahead %v, want %v", name, got.Ahead, c.ahead)
		}
	}
}

// Only errors that match neither ErrBusy nor ErrFull may fail open, which lets handlers run without
// deduplication.
func TestContentionAndAFullDiskAreNotOutages(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]error{
		&pgconn.PgError{Code: "40001"}:               storage.ErrBusy, // serialization failure
		&pgconn.PgError{Code: "40P01"}:               storage.ErrBusy, // deadlock
		&pgconn.PgError{Code: "XXC02"}:               storage.ErrBusy, // CockroachDB's license throttling
		notSentError{&pgconn.PgError{Code: "53300"}}: storage.ErrBusy, // too many connections
		&pgconn.PgError{Code: "53100"}:               storage.ErrFull, // disk full
		&pgconn.PgError{Code: "57P01"}:               nil,             // shutdown
		notSentError{context.DeadlineExceeded}:       nil,
		io.ErrUnexpectedEOF:                          nil,
	} {
		c, sent := classify(cause)
		err := storageError(writesClaimBatch, c, sent, cause)
		for _, refusal := range []error{storage.ErrBusy, storage.ErrFull} {
			if errors.Is(err, refusal) != errors.Is(want, refusal) {
				t.Errorf("err = %v, want %v", err, want)
			}
		}
		if errors.Is(err, storage.ErrUnknown) != sent || errors.Is(err, storage.ErrUnavailable) == sent {
			t.Errorf("err = %v, want ErrUnknown if sent and otherwise ErrUnavailable; sent is %v", err, sent)
		}
	}
}
