package sqlstore_test

import (
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
)

func (r *replicaSet) catchUp(t *testing.T) {
	t.Helper()
	mustSucceed(t, r.primary.Await(t.Context(), "EXISTS (SELECT FROM pg_stat_replication WHERE replay_lsn >= pg_current_wal_flush_lsn())"))
}

// promote also moves the new primary's WAL and transaction IDs past the old
// one's, as other applications would.
func (r *replicaSet) promote(t *testing.T) {
	t.Helper()
	mustSucceed(t, r.standby.Promote(t.Context()))
	other := newSQLSession(t, r.standby.URL())
	for range 20 {
		other.run("SELECT pg_logical_emit_message(true, 'other', repeat('x', 100000))")
	}
	if r.pooler != nil {
		mustSucceed(t, r.pooler.Redirect(t.Context(), r.standby))
	}
}

// outlastFailover gives a call enough retries to reach the new primary.
func outlastFailover(c *sqlstore.Config) { c.Retries = 40 }

func TestLossyFailoverIsDetectedBeforeTheFirstGrant(t *testing.T) {
	t.Parallel()
	withReplicaSets(t, func(t *testing.T, r *replicaSet) { //nolint:thelper // the body of a subtest
		s := openStore(t, r.url, nil, time.Hour, outlastFailover)
		mustSucceed(t, createTenant(t.Context(), s))
		r.catchUp(t)
		// The standby misses the next commit, which completes an event, and is then promoted.
		mustSucceed(t, r.standby.Kill())
		claimStep(withResult(smallResult()))(t.Context(), t, s, nil)
		lost := readMatrixRecords(t, s)[0]
		mustSucceed(t, errors.Join(r.primary.Kill(), r.standby.Start()))
		r.promote(t)

		// A second attempt must not be granted the lost event.
		if _, err := claimOnce(2)(t.Context(), s, lost); !errors.Is(err, storage.ErrBusy) {
			t.Errorf("a lost event: got %v, want ErrBusy", err)
		}
		if got := readMatrixRecords(t, s)[0]; got.State != claim.Absent {
			t.Errorf("a resend would find the grant %+v", got)
		}
		losses := s.HistoryLosses()
		if len(losses) != 1 {
			t.Fatalf("losses = %+v, want one", losses)
		}
		if l := losses[0]; !l.Confirmed || l.From == 0 || l.From > lost.EndedAt || l.Until < lost.EndedAt || l.OldTimeline != 1 || l.NewTimeline != 2 {
			t.Errorf("loss = %+v, want it confirmed, covering the commit at %d, and from timeline 1 to 2", l, lost.EndedAt)
		}
		s.AcknowledgeLoss(losses[0])
		claimStep()(t.Context(), t, s, nil)
	})
}

func TestLosslessRestartsAndFailoverReportNothing(t *testing.T) {
	t.Parallel()
	withReplicaSets(t, func(t *testing.T, r *replicaSet) { //nolint:thelper // the body of a subtest
		s := openStore(t, r.url, nil, time.Hour, outlastFailover)
		claimStep()(t.Context(), t, s, nil)
		for _, stop := range []func() error{r.primary.Stop, r.primary.Kill} {
			mustSucceed(t, errors.Join(stop(), r.primary.Start()))
			transitionStep(claim.Release, nil)(t.Context(), t, s, nil)
		}
		transitionStep(claim.Complete, smallResult())(t.Context(), t, s, nil)
		mustSucceed(t, errors.Join(r.standby.Stop(), r.standby.Start())) // reconnects at once
		r.catchUp(t)
		mustSucceed(t, r.primary.Kill())
		r.promote(t)
		if got := readMatrixRecords(t, s)[0]; got.State != claim.Completed || len(s.HistoryLosses()) > 0 {
			t.Errorf("state %v, losses %+v; want completed and no losses", got.State, s.HistoryLosses())
		}
	})
}

// The restart hides where recovery ended, and other applications reuse the lost transaction IDs.
func TestIdleStoreDetectsLossAfterPromotionAndRestart(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ lossy, crash bool }{
		"lossless": {}, "lossy": {lossy: true}, "lossy, then a crash": {lossy: true, crash: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newReplicaSet(t, false)
			s := openStore(t, r.url, nil, time.Hour, outlastFailover)
			mustSucceed(t, s.Heartbeat(t.Context()))
			r.catchUp(t)
			if c.lossy {
				// The heartbeat is a write that the standby misses.
				mustSucceed(t, errors.Join(r.standby.Kill(), s.Heartbeat(t.Context()), r.primary.Kill(), r.standby.Start()))
			} else {
				mustSucceed(t, r.primary.Stop())
			}
			r.promote(t)
			stop := r.standby.Stop
			if c.crash {
				stop = r.standby.Kill
			}
			mustSucceed(t, errors.Join(stop(), r.standby.Start(), s.Heartbeat(t.Context())))
			if losses := s.HistoryLosses(); c.lossy != (len(losses) > 0) || c.lossy && (!losses[0].Confirmed || losses[0].LastWrite == 0) {
				t.Errorf("losses = %+v, want a confirmed loss: %t", losses, c.lossy)
			}
		})
	}
}

func TestClaimsPauseAfterARestartUntilItIsAcknowledged(t *testing.T) {
	t.Parallel()
	server := migratedServer(t)
	s := openStore(t, server.URL(), nil, time.Hour, func(c *sqlstore.Config) { c.PauseOnChange, c.Retries = true, 5 })
	mustSucceed(t, errors.Join(recordEvent(t, s, "before", 1), server.Stop(), server.Start()))
	err := recordEvent(t, s, "after", 1)
	change, ok := s.PendingChange()
	if !errors.Is(err, storage.ErrBusy) || !ok {
		t.Fatalf("claim = %v, pending change = %+v; want ErrBusy and a change", err, change)
	}
	s.AcknowledgeChange(change)
	mustSucceed(t, recordEvent(t, s, "after", 1))
}

func TestStartingStorePausesOnlyUntilAnotherHasCheckedTheRestart(t *testing.T) {
	t.Parallel()
	server := migratedServer(t)
	start := func(when string, wantPaused bool) *sqlstore.Store {
		t.Helper()
		s := openStore(t, server.URL(), nil, time.Hour, func(c *sqlstore.Config) { c.PauseOnChange = true })
		mustSucceed(t, errors.Join(s.DetectRestore(t.Context()), s.SaveOrigin(t.Context())))
		if _, paused := s.PendingChange(); paused != wantPaused {
			t.Fatalf("%s: paused = %t, want %t", when, paused, wantPaused)
		}
		return s
	}
	for _, when := range []string{"on a new database", "after a restart"} {
		first := start(when, true)
		start(when+", while the first store waits", true)
		change, _ := first.PendingChange()
		first.AcknowledgeChange(change)
		mustSucceed(t, first.SaveOrigin(t.Context()))
		start(when+", once the first store has resumed", false)
		mustSucceed(t, errors.Join(server.Stop(), server.Start()))
	}
}

func TestAcknowledgingAnEarlierRestartKeepsClaimsPaused(t *testing.T) {
	t.Parallel()
	server := migratedServer(t)
	s := openStore(t, server.URL(), nil, time.Hour, func(c *sqlstore.Config) { c.PauseOnChange, c.Retries = true, 5 })
	mustSucceed(t, recordEvent(t, s, "before", 1))
	wantPaused := func() {
		t.Helper()
		if err := recordEvent(t, s, "after", 1); !errors.Is(err, storage.ErrBusy) {
			t.Fatalf("got %v, want ErrBusy", err)
		}
	}
	mustSucceed(t, errors.Join(server.Stop(), server.Start()))
	wantPaused()
	first, _ := s.PendingChange()
	mustSucceed(t, errors.Join(server.Stop(), server.Start()))
	mustSucceed(t, s.Heartbeat(t.Context())) // detects the second restart
	s.AcknowledgeChange(first)
	wantPaused()
}
