package daemon

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
)

// historyLossPoll is how often the server checks whether the store has detected a loss of
// committed writes in PostgreSQL. It is also the retry interval for recording such a loss.
const historyLossPoll = 500 * time.Millisecond

// heartbeatPolls is the number of polls between two calls of sqlstore.Store.Heartbeat.
const heartbeatPolls = 2

// heartbeatTimeout keeps a database that does not answer from delaying the report of a loss.
const heartbeatTimeout = 5 * time.Second

// lossReporter reports commits that PostgreSQL lost in a failover or restore, as a finding and as
// metrics. If configured, it also sets the restore mark: a stored declaration that records up to a
// given time may be missing. Servers use the mark to keep events with lost records from running again.
type lossReporter struct {
	store   *sqlstore.Store // nil for the embedded store, which cannot fail over
	mark    bool
	refresh func(context.Context) error // reloads the restore marks
	// drain is the wait between setting the restore mark and calling AcknowledgeLoss. If mark is
	// true, the store rejects all claims from when it detects a loss until that call. Without the
	// wait, a claim that was validated just before the restore mark existed could reach the store
	// after the call, and an event whose record was lost could run again.
	drain time.Duration
	log   *slog.Logger

	count  atomic.Int64
	latest atomic.Pointer[sqlstore.HistoryLoss]
}

func (r *lossReporter) run(ctx context.Context) error {
	for n, err := 0, ctx.Err(); err == nil; n, err = n+1, backoff.Sleep(ctx, historyLossPoll) {
		change, changed := r.store.PendingChange()
		if losses := r.store.HistoryLosses(); len(losses) > 0 {
			if err := r.record(ctx, losses[0]); err != nil {
				r.countOnce(losses[0])
				r.log.WarnContext(ctx, "lost database history is not recorded yet; retrying", "error", err)
				continue
			}
			r.store.AcknowledgeChange(change) // record has reloaded the marks
			r.store.AcknowledgeLoss(losses[0])
		} else if changed {
			if err := r.learnOfMarks(ctx, change); err != nil {
				r.log.WarnContext(ctx, "the restore marks are not reloaded yet; retrying", "error", err)
				continue
			}
			r.store.AcknowledgeChange(change)
		} else if err := r.saveNotes(ctx, n%heartbeatPolls == 0); err != nil {
			r.log.DebugContext(ctx, "the notes for detecting lost commits are not saved yet; retrying", "error", err)
		}
	}
	return ctx.Err()
}

// learnOfMarks reloads the restore marks after a change in which this server has lost nothing. It first
// gives the other servers time to set one.
func (r *lossReporter) learnOfMarks(ctx context.Context, change sqlstore.InstanceChange) error {
	if err := backoff.Sleep(ctx, 2*historyLossPoll); err != nil {
		return err
	}
	marks, err := tenant.ReadMarks(ctx, r.store.Registry())
	if err != nil {
		return err
	}
	if err := r.refresh(ctx); err != nil || marks.Mark == nil || marks.Mark.Marked <= change.LastWrite {
		return err
	}
	return backoff.Sleep(ctx, r.drain)
}

func (r *lossReporter) saveNotes(ctx context.Context, heartbeat bool) error {
	if err := r.store.SaveOrigin(ctx); err != nil || !heartbeat {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	return r.store.Heartbeat(ctx)
}

func (r *lossReporter) countOnce(loss sqlstore.HistoryLoss) {
	if last := r.latest.Swap(&loss); last == nil || *last != loss {
		r.count.Add(1)
	}
}

// lossResponse is what a loss still needs, given the current restore mark.
type lossResponse struct {
	finding string // the purpose for lossID, or "" for no finding
	mark    bool
}

// respondToLoss keeps a server that learns of a loss late, because it was frozen, from reopening a
// settled mark. It reports the loss again only if it can disprove a withdrawal, or prevent a wrong one.
func respondToLoss(loss sqlstore.HistoryLoss, mark *tenant.RestoreMark, now claim.Time) lossResponse {
	covered := mark.SetAfter(loss.LastWrite, now)
	switch {
	case loss.Confirmed && mark != nil && mark.Withdrawn != nil && covered:
		return lossResponse{finding: "finding-after-withdrawal"}
	case covered && mark.Accepted != 0:
		return lossResponse{}
	case covered && loss.Confirmed && mark.Provisional && !mark.Confirmed:
		return lossResponse{finding: "finding-confirmed"}
	}
	return lossResponse{finding: "finding", mark: !covered}
}

// record stores a finding for the loss and, if configured, sets the restore mark. Several servers
// can safely record the same loss, because they derive the same registry IDs from it.
func (r *lossReporter) record(ctx context.Context, loss sqlstore.HistoryLoss) error {
	reg := r.store.Registry()
	marks, err := tenant.ReadMarks(ctx, reg)
	if err != nil {
		return err
	}
	leases, err := reg.Leases(ctx) // called only to read the store's clock
	if err != nil {
		return err
	}
	response := respondToLoss(loss, marks.Mark, leases.Now)
	if response.finding != "" {
		r.countOnce(loss)
		if err := raiseLoss(ctx, reg, loss, response.finding); err != nil {
			return err
		}
	}
	if !r.mark {
		return nil
	}
	if response.mark {
		if err := markLoss(ctx, reg, loss, marks, leases.Now); err != nil {
			return err
		}
	}
	if err := r.refresh(ctx); err != nil {
		return err
	}
	return backoff.Sleep(ctx, r.drain)
}

func raiseLoss(ctx context.Context, reg registry.Registry, loss sqlstore.HistoryLoss, purpose string) error {
	details, err := json.Marshal(describeLoss(loss))
	if err != nil {
		return err
	}
	_, err = reg.Apply(ctx, registry.Change{ID: lossID(loss, "change-"+purpose), Findings: []registry.Write[registry.Finding]{
		registry.Put(registry.Finding{ID: lossID(loss, purpose), Kind: registry.HistoryLostKind, State: registry.FindingOpen, Details: details}),
	}})
	if errors.Is(err, registry.ErrConflict) {
		return nil
	}
	return err
}

func markLoss(ctx context.Context, reg registry.Registry, loss sqlstore.HistoryLoss, marks *tenant.Marks, now claim.Time) error {
	next := marks.Next(loss.Until, now)
	next.Actor, next.Reason = "on_history_loss", "the database may have lost acknowledged commits"
	if next.Confirmed = loss.Confirmed; loss.Confirmed {
		next.Reason = "the database lost acknowledged commits"
	}
	next.Provisional, next.RestoredTo, next.ClockBehind = true, loss.From, tenant.ClockBehind(now, loss.Until)
	jobs, err := marks.Replace(next)
	if err != nil {
		return err
	}
	_, err = reg.Apply(ctx, registry.Change{
		ID: lossID(loss, "mark"), Jobs: jobs, Audit: []registry.AuditEntry{{Actor: next.Actor, Action: "restore.mark", Reason: next.Reason}},
	})
	return err
}

func lossID(loss sqlstore.HistoryLoss, purpose string) registry.ID {
	sum := sha256.Sum256([]byte("warifu/history-lost/" + purpose + "/" + loss.ID))
	return registry.ID(sum[:len(registry.ID{})])
}

// lossDetails are the details of a history_lost finding.
type lossDetails struct {
	From            time.Time `json:"from,omitzero"`
	Until           time.Time `json:"until"`
	Confirmed       bool      `json:"confirmed"`
	OldTimeline     int64     `json:"old_timeline,omitempty"`
	NewTimeline     int64     `json:"new_timeline,omitempty"`
	AcknowledgedLSN string    `json:"acknowledged_lsn,omitempty"`
	RecoveredLSN    string    `json:"recovered_lsn,omitempty"`
}

func describeLoss(l sqlstore.HistoryLoss) lossDetails {
	d := lossDetails{
		Until: l.Until.Std().UTC(), Confirmed: l.Confirmed, OldTimeline: l.OldTimeline, NewTimeline: l.NewTimeline,
		AcknowledgedLSN: l.AcknowledgedLSN, RecoveredLSN: l.RecoveredLSN,
	}
	if l.From != 0 {
		d.From = l.From.Std().UTC()
	}
	return d
}

func (t *telemetry) registerHistoryLoss(r *lossReporter) error {
	latest := func() *sqlstore.HistoryLoss { return cmp.Or(r.latest.Load(), &sqlstore.HistoryLoss{}) }
	return errors.Join(
		t.counter("warifu_history_lost_total", "Failovers, restarts and restores after which PostgreSQL lacked, or could not prove that it had, commits that it acknowledged to this server.", r.count.Load),
		t.gauge("warifu_history_lost_from_timestamp_seconds", "Start of the latest lost interval; 0 if there is none or its start is unknown.", func() float64 { return float64(latest().From) / 1e6 }),
		t.gauge("warifu_history_lost_until_timestamp_seconds", "End of the latest lost interval; 0 if there is none.", func() float64 { return float64(latest().Until) / 1e6 }),
	)
}
