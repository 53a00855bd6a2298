package doubt

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// FindingKind is the kind of the finding that reports a consumer's claims in doubt.
const FindingKind = "in_doubt"

// webhookFinding reports the messages that did not reach the operator's webhook.
var webhookFinding = findingKey{kind: "webhook_failed"}

const (
	findingUpdateInterval = 30 * time.Second
	// findingTriesMax limits attempts at a write that conflicts with other writers.
	findingTriesMax = 3
	// findingBackoff is how long to stop writing findings when the registry is unavailable. Each
	// write could wait for a timeout, which would keep the monitor from marking claims as in doubt.
	findingBackoff  = 5 * time.Second
	findingPagesMax = 100
)

// findingKey identifies a finding. There is at most one finding per key.
type findingKey struct {
	kind     string
	tenant   claim.TenantID
	consumer string
}

func (k findingKey) id() registry.ID {
	sum := sha256.Sum256(fmt.Appendf(nil, "warifu/doubt/finding/%s/%d/%s", k.kind, k.tenant, k.consumer))
	return registry.ID(sum[:16])
}

// details is a finding's payload: a number of claims, and their earliest lease expiry. A Tracker
// writes the claims that wait now. A findingWriter adds up the lost messages since the finding was
// opened, and a crash loses its counts of the last few seconds.
type details struct {
	Count  int64      `json:"count"`
	Oldest claim.Time `json:"oldest_us,omitempty"`
	Error  string     `json:"error,omitempty"` // the most recent delivery error
}

func (d details) plus(o details) details {
	d.Count += o.Count
	if d.Oldest == 0 || o.Oldest != 0 && o.Oldest < d.Oldest {
		d.Oldest = o.Oldest
	}
	d.Error = cmp.Or(o.Error, d.Error)
	return d
}

// cachedFinding is a finding's last known state, plus the counts not yet written.
type cachedFinding struct {
	registry.Head
	state     registry.FindingState // 0 if no stored finding is known
	assignee  string
	written   details
	pending   details
	writtenAt time.Time // on the process's clock
}

func (cf *cachedFinding) open() bool {
	return cf.state == registry.FindingOpen || cf.state == registry.FindingAssigned
}

// findingWriter batches updates to webhookFinding. Only Monitor.Run's goroutine uses it.
type findingWriter struct {
	registry Registry
	clock    func() time.Time
	pause    func(context.Context, time.Duration) error
	cached   cachedFinding
	retryAt  time.Time // end of the current findingBackoff
}

// add adds d to the finding's counts, and flushes them.
func (w *findingWriter) add(ctx context.Context, d details, now time.Time) error {
	w.cached.pending = w.cached.pending.plus(d)
	return w.flush(ctx, now)
}

// flush writes the pending counts if they are due. A new or resolved finding is stored as open at
// once. One that is already open is written at most once per findingUpdateInterval.
func (w *findingWriter) flush(ctx context.Context, now time.Time) error {
	if w.cached.open() && now.Sub(w.cached.writtenAt) < findingUpdateInterval || now.Before(w.retryAt) {
		return nil
	}
	return w.write(ctx, now)
}

func isOutage(err error) bool {
	return errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown)
}

// write stores the pending counts, if there are any.
func (w *findingWriter) write(ctx context.Context, now time.Time) error {
	if w.cached.pending == (details{}) {
		return nil
	}
	err := w.upsert(ctx, now)
	if isOutage(err) {
		w.retryAt = w.clock().Add(findingBackoff)
	}
	return err
}

// upsert creates, reopens or updates the finding.
func (w *findingWriter) upsert(ctx context.Context, now time.Time) error {
	cf := &w.cached
	var err error
	for range findingTriesMax {
		row, next := cf.row()
		_, err = leasejob.Apply(ctx, w.registry, w.pause, registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(row)}})
		switch {
		case err == nil:
			cf.Version++
			cf.state, cf.assignee, cf.written, cf.pending, cf.writtenAt = row.State, row.Assignee, next, details{}, now
			return nil
		case errors.Is(err, registry.ErrInvalid): // the row is unreadable and blocks writes until deleted
			*cf = cachedFinding{}
			return fmt.Errorf("write a finding: %w", err)
		case !errors.Is(err, registry.ErrConflict):
			return fmt.Errorf("write a finding: %w", err)
		}
		found, err := w.find(ctx)
		if err != nil {
			return err
		}
		cf.setStored(found)
	}
	return fmt.Errorf("write a finding: %w", err)
}

// row returns the finding to write, and its details including the pending counts.
func (cf *cachedFinding) row() (registry.Finding, details) {
	f := registry.Finding{Head: cf.Head, ID: webhookFinding.id(), Kind: webhookFinding.kind, State: registry.FindingOpen}
	next := cf.pending
	if cf.open() {
		f.State, f.Assignee, next = cf.state, cf.assignee, cf.written.plus(cf.pending)
	}
	doc, err := json.Marshal(next)
	if err == nil { // these field types always marshal
		f.Details = doc
	}
	return f, next
}

// setStored replaces the cached state with f, which is nil if the finding does not exist.
func (cf *cachedFinding) setStored(f *registry.Finding) {
	if f == nil {
		cf.Head, cf.state = registry.Head{}, 0
		return
	}
	cf.Head, cf.state, cf.assignee, cf.written = f.Head, f.State, f.Assignee, details{}
	if json.Unmarshal(f.Details, &cf.written) != nil {
		cf.written = details{} // in the format of another Warifu version
	}
}

func (w *findingWriter) find(ctx context.Context) (*registry.Finding, error) {
	q := registry.FindingQuery{Scope: registry.Platform(), Limit: registry.PageMax}
	for range findingPagesMax {
		page, err := w.registry.Findings(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("look up a finding: %w", err)
		}
		for i := range page.Findings {
			if page.Findings[i].ID == webhookFinding.id() {
				return &page.Findings[i], nil
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return nil, nil
		}
	}
	return nil, nil
}
