// Package storage is the contract between the claim rules and the places that
// keep claims. Drivers compare and set; they do not decide: what a write makes
// of a record is Request → claim.Fresh, Swap.Apply and Transition.Apply, and a
// driver that cannot call these functions (SQL) states the same thing in its
// own language and proves it with the suite in storage/storagetest.
//
// # What every driver promises
//
// Durable on return. When a method returns without an error, and a Found
// without one, its writes survive the death of the process and of the machine,
// and so does everything that its answer depends on.
//
// Linearizable per key. Of any number of concurrent calls for one key exactly
// one order explains all answers. Different keys have no order.
//
// Store time. Now is read once per call, after the call began and before it
// returned, and is not before what the record says has happened; guards are
// evaluated and instants computed with it. It never runs backwards for one key,
// except where several processes share a database and its clock steps back:
// that is followed, so that all of them agree. A clock that jumps is the other
// exception: see package storetime.
//
// Unknown is said. An error means unknown unless it is one of the sentinels
// documented as "nothing was applied". Resending the same call is always safe:
// the attempt ID in the record is the proof.
//
// Batches are of distinct keys, at most claim.BatchItemsMax; a repeated key is
// refused with ErrRepeatedKey. Items are independent of each other: a batch is
// not atomic. Results come in the order of the batch, one for each item.
//
// Requests share memory with the call that they came in: a store copies what it
// keeps. Records handed out are shared and must not be changed.
package storage

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Sentinels. Drivers translate their own errors to these at their edge.
var (
	// ErrUnavailable: the store cannot answer now and nothing was applied.
	// Retry as is.
	ErrUnavailable = errors.New("store unavailable, nothing was applied; retry")
	// ErrBusy: the store is up, but a row lock, repeated conflicts or a full
	// connection pool kept this call from running. Nothing was applied. It also
	// matches ErrUnavailable, so test for it first: it is not an outage.
	ErrBusy = fmt.Errorf("store is busy: %w", ErrUnavailable)
	// ErrUnknown: the call may or may not have been applied. Resend it with the
	// same attempt ID.
	ErrUnknown = errors.New("outcome unknown; resend with the same attempt ID")
	// ErrNotDurable: the store holds a record for the key, but cannot confirm
	// that it has reached the required replicas. It also matches ErrUnknown. The
	// key may be completed, so the claim must not fail open.
	ErrNotDurable = fmt.Errorf("the record is not replicated yet: %w", ErrUnknown)
	// ErrFull: the store is short of space and refuses new claims; nothing was
	// applied. Completions, extensions and releases are still taken.
	ErrFull = errors.New("store is low on disk space and rejects new claims; free up or add disk space")
	// ErrClockSuspect: the store's clock jumped, and this answer would depend
	// on an expiry or a lapsed lease. Nothing was applied. Retry later, or have
	// an operator confirm or repair the time.
	ErrClockSuspect = errors.New("the store's clock jumped and is not confirmed yet")
	// ErrDamaged: what is stored cannot be read back. Nothing is answered from
	// a damaged store; restore it.
	ErrDamaged = errors.New("store is corrupt")
	// ErrClosed: the store was closed; nothing was applied.
	ErrClosed = errors.New("store is closed")
	// ErrRepeatedKey: a batch names a key twice; a bug of the caller.
	ErrRepeatedKey = errors.New("a key is repeated in one batch")
	// ErrBatchTooLarge: a batch has more than claim.BatchItemsMax items; a bug
	// of the caller.
	ErrBatchTooLarge = errors.New("batch is too large")
	// ErrCursor: a cursor is not one of this store's.
	ErrCursor = errors.New("unknown cursor")
)

// Found is what a store holds of one key after a call.
type Found struct {
	// Record is the stored record; its zero State means that none is.
	Record claim.Record
	// Now is the store's time at which the record was read or written.
	Now claim.Time
	// Applied: this Transition or Replace wrote Record. Never set by Get, and
	// not by InsertOrGet, where a resend and a first send are the same case:
	// there the record's attempt ID says whose it is.
	Applied bool
	// Err is set, and nothing else, where this item alone failed with one of
	// the sentinels.
	Err error
}

// Store keeps claims. Implementations are safe for concurrent use.
type Store interface {
	// InsertOrGet stores claim.Fresh of each request whose key is taken by no
	// record, expired or not, unless store time has reached its InsertBefore;
	// it returns what is stored then. A record that is absent afterwards is too
	// old. Of any concurrent callers with different attempts exactly one finds
	// its own.
	InsertOrGet(ctx context.Context, reqs []claim.Request) ([]Found, error)

	// Get is an authoritative read: it sees every acknowledged write.
	Get(ctx context.Context, keys []claim.Key) ([]Found, error)

	// Transition applies each claim.Transition to the stored record. On a miss
	// it returns the record so that claim.Transition.Explain can say why.
	Transition(ctx context.Context, ts []claim.Transition) ([]Found, error)

	// Replace applies each claim.Swap to the stored record. On a miss it
	// returns the record so that the caller can decide again.
	Replace(ctx context.Context, swaps []claim.Swap) ([]Found, error)

	// Sweep deletes records that are sweepable (claim.Record.Sweepable, with
	// the store's grace), looking at no more than s.Limit candidates. Deleting
	// re-checks the record. It only reclaims space: no answer depends on it.
	Sweep(ctx context.Context, s Sweep) (Swept, error)

	// Lapsed finds one step of the records that the lease monitor is to put in
	// doubt (claim.Record.Overdue), of all tenants. It only finds: each is put in
	// doubt by Replace with claim.PutInDoubt, whose guard asks again. No answer
	// depends on it. It fails with ErrClockSuspect as long as lapses cannot be
	// trusted, and with ErrUnavailable until a store that was just opened has
	// found out which leases there are.
	Lapsed(ctx context.Context, step LapseStep) (Lapses, error)

	// List returns one page of a tenant's records, ordered by consumer and
	// event ID byte for byte. Bodies are not loaded.
	List(ctx context.Context, l List) (Page, error)

	// Scan calls each with every stored key, in no promised order, including
	// those written before Scan began and not deleted since. It stops at the
	// first error of each and returns it. The filter is rebuilt from it.
	Scan(ctx context.Context, each func(claim.Key) error) error

	// Tally counts one step of a tenant's records, in no promised order. Sum the
	// steps until Cursor is nil. Records written or deleted meanwhile may be
	// counted or not; all others are counted once. Nothing is loaded but sizes.
	Tally(ctx context.Context, step TenantStep) (Tallied, error)

	// Purge deletes one step of whatever is stored of a tenant, results
	// included and whatever the state: only for a tenant for which nobody can
	// act any more, and whose ID is never used again. Repeat it until Cursor is
	// nil; then nothing of the tenant is found, nor after a restart. Until then
	// what was deleted may still be found. A step may be sent again, and a purge
	// whose cursor is lost begins anew. It is safe beside calls for other
	// tenants. What is written to the tenant meanwhile may stay: a caller that
	// cannot exclude it runs the purge again until nothing was looked at.
	Purge(ctx context.Context, step TenantStep) (Purged, error)

	// Stats returns counters that cost no scan.
	Stats(ctx context.Context) (Stats, error)

	// Ready reports whether the store would take a claim now.
	Ready(ctx context.Context) error

	// Close ends the store's work. Calls under way finish or fail with a
	// sentinel; later ones fail with ErrClosed.
	Close() error
}

// Sweep asks for one bounded step of a sweep.
type Sweep struct {
	Shard  int    // 0 ≤ Shard < Stats.Shards
	Cursor []byte // nil begins; Swept.Cursor goes on
	Limit  int    // candidates looked at; 1–SweepLimitMax
	// After lets the store skip records whose expiry is before it; 0 skips none.
	// A pass that starts where the previous one ended does not read the index
	// entries of deleted records again. Every step of a pass has the same After.
	After claim.Time
	// DryRun deletes nothing: Due says what would go. Over the steps of a dry run
	// a key may be counted more than once.
	DryRun bool
}

// Swept is what one step did.
type Swept struct {
	Cursor  []byte // nil: the shard is done for now
	Looked  int
	Deleted int
	// Due are those of Looked that were found sweepable. Not all are Deleted:
	// one may have changed since it was found.
	Due int
	Now claim.Time
	// OldestDue is the earliest expiry of them; 0 when there are none.
	OldestDue claim.Time
	// OldestExpired is the earliest expiry among candidates left behind because
	// their grace has not passed; 0 when none was seen.
	OldestExpired claim.Time
}

// SweepLimitMax bounds one step of a sweep.
const SweepLimitMax = 1000

// LapseStep asks for one bounded step through lapsed leases, in the order of
// their ends.
type LapseStep struct {
	Shard  int    // 0 ≤ Shard < Stats.Shards
	Cursor []byte // nil begins; Lapses.Cursor goes on
	Limit  int    // candidates looked at; 1–LapseLimitMax
	// After leaves out leases that ended before it; 0 leaves out none. A pass
	// that begins where the one before ended costs what lapsed in between. It
	// may miss what was written late or while the clock went back: a pass with 0
	// now and then finds all that is there from its beginning to its end.
	After claim.Time
}

// LapseLimitMax bounds one step: what it finds fits one Replace.
const LapseLimitMax = claim.BatchItemsMax

// Check refuses a step that no store of so many shards takes.
func (l *LapseStep) Check(shards int) error {
	switch {
	case l.Shard < 0 || l.Shard >= shards:
		return fmt.Errorf("find expired leases: shard %d does not exist; the shard count is %d", l.Shard, shards)
	case l.Limit < 1 || l.Limit > LapseLimitMax:
		return fmt.Errorf("find expired leases: limit %d must be between 1 and %d", l.Limit, LapseLimitMax)
	}
	return nil
}

// Lapses is what one step found. A step may find nothing and still have a
// cursor: what it looked at was completed, say.
type Lapses struct {
	Records []claim.Record // by the end of their leases, Now or before
	Cursor  []byte         // nil: the shard is done for now
	Looked  int
	Now     claim.Time
}

// List asks for one page of a tenant's records.
type List struct {
	Tenant   claim.TenantID
	Consumer string        // "" lists all
	Prefix   string        // of event IDs; needs Consumer
	States   []claim.State // as decisions see them at Page.Now; nil lists all
	Cursor   []byte        // nil begins
	Limit    int           // 1–ListLimitMax
}

// ListLimitMax bounds one page.
const ListLimitMax = 500

// Page is one page. A nil Cursor ends the list. A page may hold fewer records
// than asked for, even none, and still have a cursor: filters are bounded in
// what they look at.
type Page struct {
	Records []claim.Record
	Now     claim.Time
	Cursor  []byte
}

// TenantStep asks for one bounded step over a tenant's records.
type TenantStep struct {
	Tenant claim.TenantID
	Cursor []byte // nil begins; that of the step before goes on
	Limit  int    // records looked at; 1–TenantStepMax
	// Unfinished makes Tally count only Live and InDoubt, without reading completed
	// records. A store may count all leases in the first step, beyond Limit. A record
	// that changes meanwhile may be counted twice. Purge ignores the field.
	Unfinished bool
}

// TenantStepMax bounds one step over a tenant's records.
const TenantStepMax = 1000

// Check refuses a step that no store takes; action is what it is a step of.
func (t *TenantStep) Check(action string) error {
	if t.Limit < 1 || t.Limit > TenantStepMax {
		return fmt.Errorf("%s: limit %d must be between 1 and %d", action, t.Limit, TenantStepMax)
	}
	return nil
}

// Tallied is what one step counted.
type Tallied struct {
	Cursor []byte // nil: the tenant is done
	Now    claim.Time
	Counts map[string]Counts // by consumer; only those met in this step
	// Records are the records behind Counts; nil for TenantStep.Unfinished.
	Records []TalliedRecord
}

// TalliedRecord is what one record adds to a tally, and for how long.
type TalliedRecord struct {
	Consumer  string
	ClaimedAt claim.Time
	ExpiresAt claim.Time // claim.Never for a record in doubt
	Counts    Counts
}

// Add counts a record of the given size as it is at t.Now. t.Counts must not be nil.
func (t *Tallied) Add(r *claim.Record, bytes int64) {
	one := TalliedRecord{Consumer: r.Key.Consumer, ClaimedAt: r.ClaimedAt, ExpiresAt: r.ExpiresAt}
	one.Counts.Count(r, t.Now, bytes)
	if one.Counts.InDoubt > 0 {
		one.ExpiresAt = claim.Never
	}
	t.Counts[one.Consumer] = t.Counts[one.Consumer].Plus(one.Counts)
	t.Records = append(t.Records, one)
}

// AddUnfinished is Add for TenantStep.Unfinished.
func (t *Tallied) AddUnfinished(consumer string, r *claim.Record) {
	switch {
	case r.Live(t.Now):
		t.Counts[consumer] = t.Counts[consumer].Plus(Counts{Live: 1})
	case r.Effective(t.Now) == claim.InDoubt:
		t.Counts[consumer] = t.Counts[consumer].Plus(Counts{InDoubt: 1})
	}
}

// Counts are of records as decisions see them at Tallied.Now. What is expired
// takes space until it is swept: it counts in Keys and Bytes and nowhere else.
type Counts struct {
	Keys      int64
	Live      int64 // leases that are held
	Lapsed    int64 // leases that are over, and not in doubt
	InDoubt   int64 // written or not: see claim.Record.Effective
	Completed int64
	Bytes     int64 // what records take: see codec.RecordBytes
}

// Count adds one record, whose size is given, as it is at now.
func (c *Counts) Count(r *claim.Record, now claim.Time, bytes int64) {
	c.Keys++
	c.Bytes += bytes
	if r.Expired(now) {
		return
	}
	switch r.Effective(now) {
	case claim.InProgress:
		if r.Live(now) {
			c.Live++
		} else {
			c.Lapsed++
		}
	case claim.InDoubt:
		c.InDoubt++
	case claim.Completed:
		c.Completed++
	case claim.Absent, claim.Released, claim.Forgotten:
	}
}

// Plus returns the sum of both.
func (c Counts) Plus(o Counts) Counts {
	return Counts{
		Keys: c.Keys + o.Keys, Live: c.Live + o.Live, Lapsed: c.Lapsed + o.Lapsed,
		InDoubt: c.InDoubt + o.InDoubt, Completed: c.Completed + o.Completed, Bytes: c.Bytes + o.Bytes,
	}
}

// Purged is what one step deleted. Both count records; after a failure that was
// retried Deleted may be too low.
type Purged struct {
	Cursor  []byte // nil: the tenant is done
	Looked  int
	Deleted int
}

// Stats are counters for metrics and operators.
type Stats struct {
	Engine     string
	Shards     int
	SweepGrace time.Duration
	// ClockSuspect: grants that depend on an expiry or a lapse are refused.
	ClockSuspect bool
	// ClockBehind: the clock is far behind store time, and all claims are refused.
	ClockBehind bool
	// RecordsEstimate and DiskBytes are estimates; -1 where the engine cannot
	// say without a scan.
	RecordsEstimate int64
	DiskBytes       int64
	// LogBytes is what of DiskBytes the store's own log takes. It holds what is in
	// memory, so it does not grow with the records. 0 where there is none.
	LogBytes int64
	// FreeBytes is what is free on the store's disk. With too little of it new claims are
	// refused, and results dropped. -1 where the store cannot say.
	FreeBytes int64
	// Filter is the state of the driver's own negative-lookup filter.
	Filter FilterStats
}

// FilterStats describe a negative-lookup filter.
type FilterStats struct {
	Ready          bool
	Keys           int64
	Bytes          int64
	Fill           float64 // share of bits set
	Skipped        int64   // reads a negative made unnecessary
	Passed         int64   // "maybe": the read was made
	FalsePositives int64
	Audited        int64 // negatives that were read all the same
	AuditHits      int64 // negatives that were wrong: corruption
	Rebuilds       int64
}
