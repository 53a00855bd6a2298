package doubt

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// What the webhook is to be told is written down before the claims are put in
// doubt, in a few rows for each shard, and taken out when it is delivered. A server
// that dies in between leaves it to whoever takes the shard over: that finishes the
// writing and sends again what is in doubt still, with the same message IDs. The
// rows are jobs, with IDs of their own for good: a row that is done is free.
//
// When a tenant may take no more of a shard's rows (see admit), its claims are put
// in doubt all the same and the webhook is not told: a finding says of how many.

const (
	// jobKind is the kind of the rows.
	jobKind = "doubt.webhook"
	// slotsMax is how many rows a shard has, and slotEventsMax how many claims one
	// holds; slotBytesMax keeps a row below registry.DocumentMax.
	slotsMax      = 32
	slotEventsMax = 100
	slotBytesMax  = registry.DocumentMax - 2<<10
	// jobPagesMax bounds how many jobs are looked through when a shard is taken.
	jobPagesMax = 1000
)

// errOutboxFull is why the webhook is not told of claims.
var errOutboxFull = errors.New("the webhook outbox is full")

// outbox is what a shard's webhook messages wait in.
type outbox struct {
	slots [slotsMax]slot
	// unsure: a batch was announced, and it is not known what became of it.
	needsRecovery bool
}

// slot is one row.
type slot struct {
	registry.Head
	n       int
	full    bool           // in the registry
	offered bool           // the courier has it
	batch   []claim.Record // what it is to be told, while full
	waiting *sync.Map      // IDs of the tenants with undelivered messages; the courier removes them
}

// freeSlot returns a slot that is; nil: none is.
func (o *outbox) freeSlot() *slot {
	for i := range o.slots {
		if o.slots[i].n = i; !o.slots[i].full {
			return &o.slots[i]
		}
	}
	return nil
}

// slotParams is a row's content.
type slotParams struct {
	Shard  int         `json:"shard"`
	Claims []slotClaim `json:"claims,omitempty"`
}

type slotClaim struct {
	Tenant   claim.TenantID `json:"t"`
	Consumer string         `json:"c"`
	EventID  []byte         `json:"e"` // as base64: no text is escaped to six times its size
	Fence    claim.Fence    `json:"f"`
}

// encodeSlot returns the content for as many of due as a slot holds.
func encodeSlot(shard int, due []claim.Record) (params []byte, fits []claim.Record) {
	p, size := slotParams{Shard: shard}, 0
	for i := range due {
		k := &due[i].Key
		c := slotClaim{k.Tenant, k.Consumer, []byte(k.EventID), due[i].Fence}
		doc, err := json.Marshal(c)
		if size += len(doc) + 1; err != nil || size > slotBytesMax || i == slotEventsMax {
			break
		}
		p.Claims = append(p.Claims, c)
	}
	params, err := json.Marshal(p)
	if err != nil { // there is nothing in it that has no JSON
		return nil, nil
	}
	return params, due[:len(p.Claims)]
}

func slotID(shard, n int) registry.ID {
	sum := sha256.Sum256(fmt.Appendf(nil, "warifu/doubt/webhook/%d/%d", shard, n))
	return registry.ID(sum[:16])
}

// fillSlot writes a slot's row.
func (w *shardMonitor) fillSlot(ctx context.Context, s *slot, params []byte) error {
	if err := w.writeSlot(ctx, s, registry.JobRunning, params); err != nil {
		return fmt.Errorf("write to the webhook outbox: %w", err)
	}
	s.full, s.offered, s.batch = true, false, nil
	return nil
}

// clearSlot frees a slot.
func (w *shardMonitor) clearSlot(ctx context.Context, s *slot) error {
	if err := w.writeSlot(ctx, s, registry.JobDone, nil); err != nil {
		return fmt.Errorf("remove messages from the webhook outbox: %w", err)
	}
	s.full, s.offered, s.batch, s.waiting = false, false, nil, nil
	return nil
}

func (w *shardMonitor) writeSlot(ctx context.Context, s *slot, state registry.JobState, params []byte) error {
	row := registry.Job{Head: s.Head, ID: slotID(w.shard, s.n), Kind: jobKind, State: state, Params: params}
	_, err := leasejob.Apply(ctx, w.cfg.Registry, w.cfg.Pause, registry.Change{ID: registry.NewID(), Jobs: []registry.Write[registry.Job]{registry.Put(row)}})
	if errors.Is(err, registry.ErrConflict) {
		return errors.Join(errLeaseLost, err)
	}
	if err == nil {
		s.Version++
	}
	return err
}

// dispatch hands what is in doubt to the courier.
func (w *shardMonitor) dispatch(s *slot, written []claim.Record) {
	if s == nil {
		return
	}
	s.batch = written
	w.offer(s)
}

// offer hands a slot to the courier, now or with a later look.
func (w *shardMonitor) offer(s *slot) {
	b := webhook.Batch{Messages: make([]webhook.Message, len(s.batch))}
	waiting := &sync.Map{}
	for i := range s.batch {
		b.Messages[i] = w.message(&s.batch[i])
		waiting.Store(s.batch[i].Key.Tenant, nil)
	}
	s.waiting = waiting
	b.GroupDone = func(tenant int64) { waiting.Delete(claim.TenantID(tenant)) }
	m, to := w.Monitor, deliveryResult{shard: w.shard, slot: s.n, version: s.Version}
	b.Done = func(o webhook.Outcome) {
		to.Outcome = o
		m.mu.Lock()
		defer m.mu.Unlock()
		m.mu.finished = append(m.mu.finished, to)
	}
	s.offered = true
	if len(b.Messages) == 0 { // all had moved on
		b.Done(webhook.Outcome{})
	} else {
		s.offered = w.cfg.Courier.Offer(b)
	}
}

// deliveryResult is a slot whose messages were delivered or given up.
type deliveryResult struct {
	shard, slot int
	version     int64 // of the row; with another one it is somebody else's
	webhook.Outcome
}

// processDeliveries frees the slots that the courier is done with, and offers again what it
// had no room for. What fails is done with the next look.
func (m *Monitor) processDeliveries(ctx context.Context) {
	m.mu.Lock()
	done := m.mu.finished
	m.mu.finished = nil
	m.mu.Unlock()
	for i := range done {
		err := m.finishDelivery(ctx, &done[i])
		if err == nil {
			continue
		}
		m.logFailure(ctx, "clear the webhook outbox", err)
		retry := done[i : i+1]
		if isOutage(err) { // each would be waited for: claims come first
			retry = done[i:]
		}
		m.mu.Lock()
		m.mu.finished = append(m.mu.finished, retry...)
		m.mu.Unlock()
		if isOutage(err) {
			break
		}
	}
	for _, w := range m.shards {
		if w == nil {
			continue
		}
		for i := range w.outbox.slots {
			if s := &w.outbox.slots[i]; s.full && !s.offered && s.batch != nil {
				w.offer(s)
			}
		}
	}
}

// finishDelivery frees the slot of messages that are settled.
func (m *Monitor) finishDelivery(ctx context.Context, d *deliveryResult) error {
	if d.Failed > 0 {
		m.recordUndelivered(ctx, int64(d.Failed), d.Err)
		d.Failed = 0
	}
	if d.shard >= len(m.shards) || m.shards[d.shard] == nil {
		return nil
	}
	w := m.shards[d.shard]
	s := &w.outbox.slots[d.slot]
	if s.Version != d.version {
		return nil
	}
	err := w.clearSlot(ctx, s)
	switch {
	case errors.Is(err, errLeaseLost):
		m.shards[d.shard], err = nil, nil
	case errors.Is(err, registry.ErrInvalid): // it cannot be read any more, and stays as it is
		m.logFailure(ctx, "clear the webhook outbox", err)
		err = nil
	}
	return err
}

// recordUndelivered says that the webhook was not told of n claims.
func (m *Monitor) recordUndelivered(ctx context.Context, n int64, reason error) {
	m.count(func(c *Counters) { c.Untold += n })
	d := details{Count: n}
	if reason != nil {
		d.Error = reason.Error() // bounded: it is the courier's, or ours
	}
	if err := m.findings.add(ctx, findingKey{kind: kindWebhook}, d, m.cfg.Clock()); err != nil {
		m.logFailure(ctx, "raise a finding", err)
	}
}

// recoverOutbox reads the outbox of a shard that was taken over, or of which it is not
// known what became, finishes what was announced, and sends what is in doubt.
func (w *shardMonitor) recoverOutbox(ctx context.Context) error {
	if w.cfg.Courier == nil {
		w.outbox.needsRecovery = false
		return nil
	}
	rows, err := w.readSlots(ctx)
	if err != nil {
		return err
	}
	for n := range w.outbox.slots {
		s, row := &w.outbox.slots[n], rows[slotID(w.shard, n)]
		if s.n = n; s.offered && row != nil && s.Version == row.Version {
			continue // the courier has it
		}
		*s = slot{n: n}
		if row == nil {
			continue
		}
		// One that cannot be read takes nothing else, until somebody deletes it.
		s.Head, s.full = row.Head, row.State != registry.JobDone
		if row.State != registry.JobRunning {
			continue
		}
		batch, err := w.replaySlot(ctx, row)
		if err != nil {
			return err
		}
		w.dispatch(s, batch)
	}
	w.outbox.needsRecovery = false
	return nil
}

// readSlots reads the rows of all shards. Those that cannot be read have no state.
func (w *shardMonitor) readSlots(ctx context.Context) (map[registry.ID]*registry.Job, error) {
	rows := map[registry.ID]*registry.Job{}
	q := registry.JobQuery{Scope: registry.Platform(), States: []registry.JobState{registry.JobRunning, registry.JobDone}, Limit: registry.PageMax}
	for range jobPagesMax {
		page, err := w.cfg.Registry.Jobs(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("read the webhook outbox: %w", err)
		}
		for i := range page.Jobs {
			if j := &page.Jobs[i]; j.Kind == jobKind {
				rows[j.ID] = j
			}
		}
		for i := range page.Unreadable {
			f, id := &page.Unreadable[i], registry.ID{}
			if id.UnmarshalText([]byte(f.Ref.Name)) == nil {
				rows[id] = &registry.Job{Head: f.Head}
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return rows, nil
		}
	}
	return nil, errors.New("read the webhook outbox: too many jobs to scan")
}

// replaySlot puts in doubt what a row announces and was not put, and returns what is.
func (w *shardMonitor) replaySlot(ctx context.Context, row *registry.Job) (batch []claim.Record, err error) {
	var p slotParams
	if err := json.Unmarshal(row.Params, &p); err != nil || len(p.Claims) == 0 || len(p.Claims) > claim.BatchItemsMax {
		return nil, nil //nolint:nilerr // of another version: nobody is told of its claims
	}
	keys, fences := make([]claim.Key, len(p.Claims)), map[claim.Key]claim.Fence{}
	for i, c := range p.Claims {
		keys[i] = claim.Key{Tenant: c.Tenant, Consumer: c.Consumer, EventID: string(c.EventID)}
		fences[keys[i]] = c.Fence
	}
	found, err := w.cfg.Store.Get(ctx, keys)
	if err != nil {
		return nil, fmt.Errorf("read the claims in the webhook outbox: %w", err)
	}
	var due []claim.Record
	for i := range found {
		f := &found[i]
		switch fence := fences[keys[i]]; {
		case f.Err != nil:
			return nil, fmt.Errorf("read the claims in the webhook outbox: %w", f.Err)
		case inDoubtWithFence(f, fence):
			batch = append(batch, f.Record)
		case f.Record.Fence == fence && shouldMark(&f.Record, f.Now):
			due = append(due, f.Record)
		}
	}
	if len(due) == 0 {
		return batch, nil
	}
	written, err := w.markInDoubt(ctx, due)
	return append(batch, written...), err
}
