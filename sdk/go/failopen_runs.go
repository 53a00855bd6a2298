package warifu

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

// unprotectedRuns tracks unprotected runs from their start until they are reconciled with the
// server. A run is "open" until its outcome is in the journal.
type unprotectedRuns struct {
	journal *runjournal.Journal
	path    string
	// unwritable is set while the journal is full or broken. The client then fails closed, and its
	// claims ask the server to do the same.
	unwritable atomic.Bool
	// unreconciled counts started runs that are neither released nor reconciled.
	unreconciled atomic.Int64

	mu struct {
		sync.Mutex
		open    map[runKey]*openRun
		expired map[runKey]*activeGrant // runs that may still get a late outcome
		keys    map[leases.Key]int      // unreconciled runs per event
	}
}

// runKey identifies a run. It includes the event, in case a caller reuses an attempt ID.
type runKey struct {
	event   leases.Key
	attempt string
}

func runKeyOf(g *Grant) runKey { return runKey{keyOf(g.Consumer, g.EventID), g.AttemptID} }

type openRun struct {
	*activeGrant
	handle *runjournal.Handle
	expiry runExpiry
}

func openUnprotectedRuns(cfg *config) (*unprotectedRuns, error) {
	j, err := runjournal.Open(runjournal.Config{Path: cfg.journalPath, BytesMax: cfg.journalBytes, Clock: time.Now, Logger: cfg.logger})
	if err != nil {
		return nil, err
	}
	u := &unprotectedRuns{journal: j, path: cfg.journalPath}
	u.mu.open, u.mu.keys = map[runKey]*openRun{}, map[leases.Key]int{}
	u.mu.expired = map[runKey]*activeGrant{}
	return u, nil
}

// track counts an unreconciled run of an event.
func (u *unprotectedRuns) track(k leases.Key) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.mu.keys[k]++
	u.unreconciled.Add(1)
}

// untrack reverses track once the run is reconciled or released. Observed runs are not tracked.
func (u *unprotectedRuns) untrack(k leases.Key) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.mu.keys[k] == 0 {
		return
	}
	if u.mu.keys[k]--; u.mu.keys[k] <= 0 {
		delete(u.mu.keys, k)
	}
	u.unreconciled.Add(-1)
}

func (u *unprotectedRuns) hasUnreconciled(k leases.Key) bool {
	if u.unreconciled.Load() == 0 {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.mu.keys[k] > 0
}

// begin journals a run before it starts. It returns the given grant, or that of a concurrent call
// that began the same run. After an error, the event must not be processed.
func (u *unprotectedRuns) begin(ctx context.Context, active *activeGrant) (*activeGrant, error) {
	r := runjournal.Run{Consumer: active.consumer, EventID: active.eventID, AttemptID: active.attempt, At: time.Now()}
	for i := range active.digests {
		r.Digests = append(r.Digests, runjournal.Digest(active.digests[i]))
	}
	handle, err := u.journal.Begin(ctx, r)
	u.unwritable.Store(errors.Is(err, runjournal.ErrFull) || errors.Is(err, runjournal.ErrBroken))
	if err != nil {
		return nil, err
	}
	u.track(active.key())
	if first := u.put(&openRun{activeGrant: active, handle: handle}); first != nil {
		u.untrack(active.key())
		return first.activeGrant, handle.Void()
	}
	return active, nil
}

// put adds r and returns nil, or returns the existing run with the same key.
func (u *unprotectedRuns) put(r *openRun) (first *openRun) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if first = u.mu.open[r.runKey()]; first == nil {
		u.mu.open[r.runKey()] = r
		delete(u.mu.expired, r.runKey())
		r.expiry.resume()
	}
	return first
}

func (u *unprotectedRuns) find(k runKey) *activeGrant {
	u.mu.Lock()
	defer u.mu.Unlock()
	if r := u.mu.open[k]; r != nil {
		return r.activeGrant
	}
	return nil
}

// take removes and returns a run, so that only one caller can end it.
func (u *unprotectedRuns) take(g *Grant) *openRun {
	u.mu.Lock()
	defer u.mu.Unlock()
	r := u.mu.open[runKeyOf(g)]
	if r != nil {
		delete(u.mu.open, r.runKey())
		r.expiry.pause()
	}
	return r
}

func (u *unprotectedRuns) openGrants() []Grant {
	u.mu.Lock()
	defer u.mu.Unlock()
	var grants []Grant
	for _, r := range u.mu.open {
		grants = append(grants, r.grant())
	}
	return grants
}

// endRun ends a run, using the callback to journal its outcome. If that fails, the run stays open.
func (c *Client) endRun(op string, g *Grant, write func(*openRun) error) *Error {
	r := c.unprotected.take(g)
	if r == nil {
		if err := c.reopenIfExpired(g); err != nil {
			return &Error{Op: op, kind: ErrUnavailable, cause: err}
		}
		r = c.unprotected.take(g)
	}
	if r == nil {
		e := notAppliedError(op, ErrStale)
		e.Message = "the unprotected run has already ended or belongs to another client"
		return e
	}
	if err := write(r); err != nil {
		c.unprotected.put(r)
		return &Error{Op: op, kind: ErrUnavailable, cause: err}
	}
	return nil
}

// completeUnprotected journals that a run finished.
func (c *Client) completeUnprotected(g *Grant, done *preparedCompletion) (Omission, *Error) {
	m := &warifuv1.Completion{}
	done.fill(m, g.active != nil && g.active.resultMax > 0 && len(done.Body) > g.active.resultMax)
	if err := checkCompletion(opComplete, m.GetContentType(), m.GetMetadata()); err != nil {
		return NotOmitted, err
	}
	err := c.endRun(opComplete, g, func(r *openRun) error {
		if err := r.handle.Ran(journalCompletion(m)); err != nil {
			return err
		}
		stored := storedOf(m)
		c.local.endGrant(r.activeGrant, &stored)
		return nil
	})
	if err == nil {
		c.reconciler.wake()
	}
	return Omission(m.GetResultOmitted()), err //nolint:gosec // a small enum
}

// releaseUnprotected journals that a run had no side effects.
func (c *Client) releaseUnprotected(g *Grant) *Error {
	return c.endRun(opRelease, g, func(r *openRun) error {
		if err := r.handle.Void(); err != nil {
			return err
		}
		c.unprotected.untrack(r.key())
		c.local.endGrant(r.activeGrant, nil)
		return nil
	})
}

// endRunUnknown marks a run's outcome as unknown. A failure is only logged, because the next client
// to open the journal treats every open run as unknown.
func (c *Client) endRunUnknown(g *Grant) {
	err := c.endRun(opComplete, g, func(r *openRun) error {
		err := r.handle.Unknown()
		if err == nil {
			c.local.endGrant(r.activeGrant, nil)
		}
		return err
	})
	if err != nil {
		c.log.Warn("warifu: failed to journal an unprotected run with an unknown outcome", "consumer", g.Consumer, "error", err)
		return
	}
	c.reconciler.wake()
}

func journalCompletion(m *warifuv1.Completion) runjournal.Completion {
	return runjournal.Completion{
		Outcome: int32(m.GetOutcome()), Body: m.GetResult(), ContentType: m.GetContentType(), Metadata: m.GetMetadata(),
		Omitted: int32(m.GetResultOmitted()), SHA256: m.GetResultSha256(),
	}
}

// UnprotectedStats describes a client's unprotected runs and its journal.
type UnprotectedStats struct {
	// Open counts runs in flight. Waiting counts ended runs that are not yet
	// reconciled, and Oldest is the time of the oldest of them.
	Open, Waiting int
	Oldest        time.Time
	// Bytes is the journal's current size, and BytesMax is its limit.
	Bytes, BytesMax int64
	// Refused counts runs that did not start because the journal was full or broken.
	// Broken reports that the journal can no longer be written.
	Refused uint64
	Broken  bool
	// Settled counts reconciled runs by result.
	Settled map[Settlement]uint64
}

// Unprotected returns statistics about the client's unprotected runs.
func (c *Client) Unprotected() UnprotectedStats {
	s := c.unprotected.journal.Stats()
	return UnprotectedStats{
		Open: s.Open, Waiting: max(0, s.Waiting-c.reconciler.unflushedRuns()), Oldest: s.Oldest, Bytes: s.Bytes, BytesMax: s.BytesMax,
		Refused: s.Refused, Broken: s.Broken, Settled: c.reconciler.settlementCounts(),
	}
}

// JournaledError is returned by [Client.Close] if some unprotected runs are not reconciled.
type JournaledError struct {
	// Entries is the number of unreconciled runs.
	Entries int
	// Path is the journal's directory. The next client that opens it reconciles the
	// runs. If Path is empty, the journal was in memory and the runs are lost.
	Path string

	cause error
}

// Error reports how many runs remain and where they are stored.
func (e *JournaledError) Error() string {
	where := "lost because the journal was in memory (to keep it on disk, use WithJournal or warifu proxy --journal)"
	if e.Path != "" {
		where = "kept in " + e.Path + " and will be reconciled by the next client that opens it"
	}
	text := fmt.Sprintf("warifu: close: %d unprotected runs are not reconciled; they are %s", e.Entries, where)
	if e.cause != nil {
		text += ": " + e.cause.Error()
	}
	return text
}

// Unwrap returns the error that prevented reconciliation, if known.
func (e *JournaledError) Unwrap() error { return e.cause }

// closeUnprotected ends open runs as unknown, reconciles for at most timeout and closes the journal.
func (c *Client) closeUnprotected(timeout time.Duration) error {
	for _, g := range c.unprotected.openGrants() {
		c.endRunUnknown(&g)
	}
	cause := c.reconciler.drain(timeout)
	s := c.unprotected.journal.Stats()
	// Runs for which endRunUnknown failed are still open.
	entries := max(0, s.Waiting-c.reconciler.unflushedRuns()) + s.Open
	err := c.unprotected.journal.Close()
	if entries == 0 {
		return err
	}
	return errors.Join(&JournaledError{Entries: entries, Path: c.unprotected.path, cause: cause}, err)
}
