package tenant

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Restored is what tables carry of restores from backups; its zero value is that
// there was none.
type Restored struct {
	// At is until when what was made may have been known and lost.
	At claim.Time
	// Open: nobody has accepted that. Events without a time that are not stored,
	// or unfinished in the backup, are not granted.
	Open bool
	// ClockBehind: nothing new is granted; see RestoreMark.ClockBehind.
	ClockBehind bool
}

// RestoreMark is a mark as it is stored.
type RestoreMark struct {
	At         claim.Time `json:"at_us"`
	RestoredTo claim.Time `json:"restored_to_us,omitempty"` // what the backup was of; 0: nobody said
	Actor      string     `json:"actor"`
	Reason     string     `json:"reason,omitempty"`
	Marked     claim.Time `json:"marked_us"`
	// ClockBehind: the store's clock was behind when the mark was set. At may be too
	// early, and the store could repeat fencing tokens that the lost one issued.
	ClockBehind bool `json:"clock_behind,omitempty"`

	AcceptedBy   string     `json:"accepted_by,omitempty"`
	AcceptReason string     `json:"accept_reason,omitempty"`
	Accepted     claim.Time `json:"accepted_us,omitempty"` // 0: it is open
}

const (
	// restoreKind is the kind of the platform's job that is running for as long as
	// its mark is in force: a row that all servers see, and that is written together
	// with its audit entry. An accepted mark stays in force, for the horizon's sake.
	restoreKind = "restore.mark"
	// restorePagesMax bounds how many jobs are looked through.
	restorePagesMax = 100
	// restoreLagMax is the clock lag that is harmless, because a restore takes longer.
	restoreLagMax = 5 * time.Second
)

// ClockBehind reports whether the clock of a restored store is behind an instant
// that is known to have passed.
func ClockBehind(clock, passed claim.Time) bool { return passed > clock.Add(restoreLagMax) }

var errManyJobs = errors.New("there are too many running jobs")

// Marks are the marks in force: none, or one. There are more only where two
// operators marked at once; then each of them holds.
type Marks struct {
	// Mark is the newest, with the latest At of all; nil: there is none.
	Mark *RestoreMark
	// Version names them as they are now; 0: there are none.
	Version registry.Revision
	// Change is what wrote the newest.
	Change registry.ID

	jobs       []registry.Job
	unreadable []registry.Fault
}

// Jobs are what marks are read from. registry.Registry has them.
type Jobs interface {
	Jobs(ctx context.Context, q registry.JobQuery) (registry.JobPage, error)
}

// ReadMarks returns the marks in force.
func ReadMarks(ctx context.Context, from Jobs) (*Marks, error) {
	q := registry.JobQuery{Scope: registry.Platform(), States: []registry.JobState{registry.JobRunning}, Limit: registry.PageMax}
	var m Marks
	for range restorePagesMax {
		page, err := from.Jobs(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("read restore marks: %w", err)
		}
		for i := range page.Jobs {
			if j := &page.Jobs[i]; j.Kind == restoreKind && j.Tenant == 0 {
				m.jobs = append(m.jobs, *j)
				m.add(&j.Head, j.Params)
			}
		}
		for i := range page.Unreadable {
			f := &page.Unreadable[i]
			if f.MarksRestore() {
				m.unreadable = append(m.unreadable, *f)
				m.add(&f.Head, nil)
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return &m, nil
		}
	}
	return nil, fmt.Errorf("read restore marks: %w", errManyJobs)
}

// add adds a mark. What cannot be read is open: what somebody has marked is not
// accepted because the row that says so is spoilt.
func (m *Marks) add(h *registry.Head, params json.RawMessage) {
	var one RestoreMark
	if err := json.Unmarshal(params, &one); err != nil || one.At <= 0 {
		one = RestoreMark{At: h.Updated, Marked: h.Updated, Reason: "the mark cannot be read"}
	}
	newest := m.Mark == nil || h.Revision > m.Version
	last := m.Mark
	if newest {
		m.Mark, m.Version, m.Change = &one, h.Revision, h.Change
	}
	if last == nil {
		return
	}
	other := last
	if !newest {
		other = &one
	}
	m.Mark.At = max(m.Mark.At, other.At)
	m.Mark.ClockBehind = m.Mark.ClockBehind || other.ClockBehind
	if other.Accepted == 0 {
		m.Mark.Accepted, m.Mark.AcceptedBy, m.Mark.AcceptReason = 0, "", ""
	}
}

// Until is until when what was made may be lost, after a restore at that time: what was
// known of an earlier restore stays known.
func (m *Marks) Until(at claim.Time) claim.Time {
	if m.Mark == nil {
		return at
	}
	return max(at, m.Mark.At)
}

// Restored is what tables carry of them.
func (m *Marks) Restored() Restored {
	if m.Mark == nil {
		return Restored{}
	}
	return Restored{At: m.Mark.At, Open: m.Mark.Accepted == 0, ClockBehind: m.Mark.ClockBehind}
}

// Replace are the writes that put next in force in place of all of them.
func (m *Marks) Replace(next *RestoreMark) ([]registry.Write[registry.Job], error) {
	params, err := json.Marshal(next)
	if err != nil {
		return nil, fmt.Errorf("encode restore mark: %w", err)
	}
	job := registry.Job{Kind: restoreKind, State: registry.JobRunning, Params: params}
	n := copy(job.ID[:], registry.RestorePrefix)
	_, _ = rand.Read(job.ID[n:]) // never fails: it ends the process instead
	writes := []registry.Write[registry.Job]{registry.Put(job)}
	for _, j := range m.jobs {
		j.State = registry.JobDone
		writes = append(writes, registry.Put(j))
	}
	for i := range m.unreadable {
		gone := registry.Job{Head: m.unreadable[i].Head}
		if err := gone.ID.UnmarshalText([]byte(m.unreadable[i].Ref.Name)); err != nil {
			return nil, fmt.Errorf("delete unreadable restore mark: %s: %w", m.unreadable[i].Ref, err)
		}
		writes = append(writes, registry.Delete(gone))
	}
	return writes[:min(len(writes), registry.ChangeRowsMax)], nil
}

// Restored is what the table carries of restores from backups.
func (t *Table) Restored() Restored { return t.restored }

// withRestore is the table after a restore. Keys stay what they are, and lead to the
// tenants after it.
func (t *Table) withRestore(r Restored) *Table {
	if r == (Restored{}) {
		return t
	}
	out := &Table{
		tenants: make(map[string]*Tenant, len(t.tenants)), byID: make(map[claim.TenantID]*Tenant, len(t.byID)),
		keys: maps.Clone(t.keys), restored: r,
	}
	for id, of := range t.byID {
		next := of.withConsumers(of.consumers, r)
		out.byID[id], out.tenants[next.Name] = next, next
	}
	for id, c := range out.keys {
		if owner := c.principal.Tenant; owner != nil {
			moved := *c
			moved.principal.Tenant = out.byID[owner.ID]
			out.keys[id] = &moved
		}
	}
	return out
}

// withConsumers is a copy of the tenant that has these consumers, after a restore.
func (t *Tenant) withConsumers(consumers map[string]*Consumer, r Restored) *Tenant {
	out := *t
	out.fallback = t.fallback.withRestore(r)
	out.consumers = make(map[string]*Consumer, len(consumers))
	for name, c := range consumers {
		out.consumers[name] = c.withRestore(r)
	}
	return &out
}

// withRestore is the policy after a restore; nil stays nil, and without a restore the
// policy is itself.
func (c *Consumer) withRestore(r Restored) *Consumer {
	if c == nil || r == (Restored{}) {
		return c
	}
	out := *c
	out.History.Restored, out.RestoreOpen = r.At, r.Open
	out.Version = out.version()
	return &out
}
