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

// The kinds of findings: claims of a consumer are in doubt, and the webhook was not
// told of some. 'claims list --state IN_DOUBT' names the claims.
const (
	kindInDoubt = "in_doubt"
	kindWebhook = "webhook_failed"
)

const (
	// findingUpdateInterval is how often an open finding is brought up to date.
	findingUpdateInterval = 30 * time.Second
	// findingTriesMax bounds how often a finding is written that others write too.
	findingTriesMax = 3
	// findingBackoff is for how long no finding is written behind one that the registry did
	// not take: each would be waited for, and claims come first.
	findingBackoff = 5 * time.Second
	// cachedFindingsMax bounds how many findings are remembered; findingPagesMax how many
	// pages of them are looked through for one.
	cachedFindingsMax = 10_000
	findingPagesMax   = 100
)

// findingKey is what there is one finding of, for as long as it is open.
type findingKey struct {
	kind     string
	tenant   claim.TenantID
	consumer string
}

func (c findingKey) id() registry.ID {
	sum := sha256.Sum256(fmt.Appendf(nil, "warifu/doubt/finding/%s/%d/%s", c.kind, c.tenant, c.consumer))
	return registry.ID(sum[:16])
}

// details are what a finding says: of how many claims since it was opened, and the
// ends of the first and the last of their leases. Counts are about right: claims
// that moved on at that moment are among them, and what a server noted in the
// seconds before it died is not.
type details struct {
	Count  int64      `json:"count"`
	Oldest claim.Time `json:"oldest_us,omitempty"`
	Newest claim.Time `json:"newest_us,omitempty"`
	Error  string     `json:"error,omitempty"` // the last one
}

func (d details) plus(o details) details {
	d.Count += o.Count
	if d.Oldest == 0 || o.Oldest != 0 && o.Oldest < d.Oldest {
		d.Oldest = o.Oldest
	}
	d.Newest = max(d.Newest, o.Newest)
	d.Error = cmp.Or(o.Error, d.Error)
	return d
}

// cachedFinding is a finding as it was last seen, and what it does not say yet.
type cachedFinding struct {
	registry.Head
	state     registry.FindingState // 0: none was seen
	assignee  string
	written   details
	pending   details
	writtenAt time.Time // by the process's clock, when it was last written
}

// open reports whether people have the finding before them.
func (e *cachedFinding) open() bool {
	return e.state == registry.FindingOpen || e.state == registry.FindingAssigned
}

// findingWriter keeps findings. It belongs to Run.
type findingWriter struct {
	registry Registry
	clock    func() time.Time
	pause    func(context.Context, time.Duration) error
	entries  map[findingKey]*cachedFinding
	retryAt  time.Time // until then nothing is written
}

// add counts in a finding. One that is not open is opened at once; an open one is
// brought up to date before long.
func (l *findingWriter) add(ctx context.Context, c findingKey, d details, now time.Time) error {
	e := l.entries[c]
	if e == nil {
		l.evict()
		e = &cachedFinding{}
		l.entries[c] = e
	}
	e.pending = e.pending.plus(d)
	if e.open() && now.Sub(e.writtenAt) < findingUpdateInterval || now.Before(l.retryAt) {
		return nil
	}
	return l.write(ctx, c, e, now)
}

// evict forgets findings about which there is nothing left to say: they are read
// again when they are needed.
func (l *findingWriter) evict() {
	if len(l.entries) < cachedFindingsMax {
		return
	}
	for c, e := range l.entries {
		if e.pending == (details{}) {
			delete(l.entries, c)
		}
	}
}

// flush brings those up to date whose time has come.
func (l *findingWriter) flush(ctx context.Context, now time.Time) error {
	if now.Before(l.retryAt) {
		return nil
	}
	return l.writeAll(ctx, now, func(e *cachedFinding) bool { return !e.open() || now.Sub(e.writtenAt) >= findingUpdateInterval })
}

// flushAll brings all up to date.
func (l *findingWriter) flushAll(ctx context.Context, now time.Time) error {
	return l.writeAll(ctx, now, func(*cachedFinding) bool { return true })
}

// writeAll writes those that are due, up to the first that the registry does not
// answer for.
func (l *findingWriter) writeAll(ctx context.Context, now time.Time, due func(*cachedFinding) bool) error {
	var errs []error
	for c, e := range l.entries {
		if e.pending == (details{}) || !due(e) {
			continue
		}
		err := l.write(ctx, c, e, now)
		if errs = append(errs, err); isOutage(err) {
			break
		}
	}
	return errors.Join(errs...)
}

// isOutage reports whether it is the registry that does not answer, whatever it is asked.
func isOutage(err error) bool {
	return errors.Is(err, storage.ErrUnavailable) || errors.Is(err, storage.ErrUnknown)
}

// write writes a finding, and has all of them rest where the registry is away.
func (l *findingWriter) write(ctx context.Context, c findingKey, e *cachedFinding, now time.Time) error {
	err := l.upsert(ctx, c, e, now)
	if isOutage(err) {
		l.retryAt = l.clock().Add(findingBackoff)
	}
	return err
}

// upsert writes a finding: a new one, a resolved one that is opened again, or an
// open one with more. A tenant that is gone has none.
func (l *findingWriter) upsert(ctx context.Context, c findingKey, e *cachedFinding, now time.Time) error {
	var err error
	for range findingTriesMax {
		row, next := e.row(c)
		_, err = leasejob.Apply(ctx, l.registry, l.pause, registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(row)}})
		switch {
		case err == nil:
			e.Version++
			e.state, e.assignee, e.written, e.pending, e.writtenAt = row.State, row.Assignee, next, details{}, now
			return nil
		case errors.Is(err, registry.ErrInvalid): // it cannot be read: whoever deletes it has the next
			delete(l.entries, c)
			return fmt.Errorf("write a finding: %w", err)
		case !errors.Is(err, registry.ErrConflict):
			return fmt.Errorf("write a finding: %w", err)
		}
		known := e.Version
		found, err := l.find(ctx, c)
		if err != nil {
			return err
		}
		if found == nil && known == 0 { // the conflict is with its tenant
			delete(l.entries, c)
			return nil
		}
		e.setStored(found)
	}
	return fmt.Errorf("write a finding: %w", err)
}

// row is the finding to write, and what it says.
func (e *cachedFinding) row(c findingKey) (registry.Finding, details) {
	f := registry.Finding{Head: e.Head, ID: c.id(), Tenant: c.tenant, Kind: c.kind, Consumer: c.consumer, State: registry.FindingOpen}
	next := e.pending
	if e.open() {
		f.State, f.Assignee, next = e.state, e.assignee, e.written.plus(e.pending)
	}
	doc, err := json.Marshal(next)
	if err == nil { // numbers and text
		f.Details = doc
	}
	return f, next
}

// setStored takes a finding over as it is stored; nil: there is none.
func (e *cachedFinding) setStored(f *registry.Finding) {
	if f == nil {
		e.Head, e.state = registry.Head{}, 0
		return
	}
	e.Head, e.state, e.assignee, e.written = f.Head, f.State, f.Assignee, details{}
	if json.Unmarshal(f.Details, &e.written) != nil {
		e.written = details{} // of another version
	}
}

// find looks for a finding; nil: there is none.
func (l *findingWriter) find(ctx context.Context, c findingKey) (*registry.Finding, error) {
	q := registry.FindingQuery{Scope: registry.Platform(), Limit: registry.PageMax}
	if c.tenant != 0 {
		q.Scope = registry.Of(c.tenant)
	}
	for range findingPagesMax {
		page, err := l.registry.Findings(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("look up a finding: %w", err)
		}
		for i := range page.Findings {
			if page.Findings[i].ID == c.id() {
				return &page.Findings[i], nil
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return nil, nil
		}
	}
	return nil, nil
}
