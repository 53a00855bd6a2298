// Package storage defines the interface between the claim rules and the drivers that store claims.
// Drivers only compare and set records. The effect of each write is defined by claim.Fresh,
// Swap.Apply and Transition.Apply. The SQL driver reimplements them in SQL, and the suite in
// storage/storagetest checks that the two agree.
//
// # What every driver promises
//
// Batches. InsertOrGet, Get, Transition and Replace take a batch of at most claim.BatchItemsMax
// items, each for a different record key. They return one [Found] per item, in the same order, with
// that key's record or an error. A batch is not atomic: each item succeeds or fails independently.
//
// Durability. If neither the call nor the item fails, the item's writes survive a crash of the
// process or the machine. So does every earlier write that the returned record reflects.
//
// Linearizability per key. Concurrent calls on one key take effect in a single order. Calls on
// different keys are not ordered.
//
// Store time. The driver reads the time once per call, uses it for preconditions and timestamps, and
// returns it as Found.Now. That time is not earlier than the record's latest write, and never
// decreases for a key, with two exceptions. First, processes that share a database follow its clock
// when it steps back, so that they all agree. Second, package storetime has rules for large jumps.
//
// Unknown outcomes. After an error, the write may have been applied, unless that error is
// documented as "nothing was applied". Resending the call is always safe, because the attempt ID in
// the record identifies the earlier write.
//
// Memory. Requests may point into the caller's buffers, so a store copies the data that it keeps.
// Returned records are shared and must not be modified.
package storage

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Found is the result for one item of a batch. A store returns one even if the key has no record.
type Found struct {
	// Record is the stored record. Its State is Absent if there is none.
	Record claim.Record
	// Now is the store's time at which the record was read or written.
	Now claim.Time
	// Applied reports that this Transition or Replace wrote Record. Get and InsertOrGet never set
	// it. To learn whether InsertOrGet inserted the record, compare the record's attempt ID with
	// the request's. That also works for a resent request.
	Applied bool
	// Err is set if this item failed. It matches one of this package's sentinel errors, and the
	// other fields are then zero.
	Err error
}

// Store keeps claims. Implementations are safe for concurrent use.
type Store interface {
	// InsertOrGet inserts a new record (claim.Fresh) for each key that has none, not even an
	// expired one, and returns the stored records. It skips an insert once store time has reached
	// the request's InsertBefore, the time at which the event becomes too old. The returned record
	// is then Absent. If several attempts race for a key, exactly one of them gets a record with
	// its attempt ID.
	InsertOrGet(ctx context.Context, reqs []claim.Request) ([]Found, error)

	// Get is an authoritative read: it sees every acknowledged write.
	Get(ctx context.Context, keys []claim.Key) ([]Found, error)

	// Transition completes, extends, releases or abandons each record, or saves its steps. If a
	// transition's precondition fails, it returns the current record, from which
	// claim.Transition.Explain derives the reason. An applied save returns no StepResults.
	Transition(ctx context.Context, ts []claim.Transition) ([]Found, error)

	// Replace applies each claim.Swap, a compare-and-swap such as a takeover. If a swap's
	// precondition fails, it returns the current record so that the caller can decide again.
	Replace(ctx context.Context, swaps []claim.Swap) ([]Found, error)

	// Sweep examines up to s.Limit records and deletes those that are due: their expiry and the
	// store's grace period after it have both passed (claim.Record.Sweepable). It checks each
	// record again as it deletes it. It only reclaims space: no decision depends on it.
	Sweep(ctx context.Context, s Sweep) (Swept, error)

	// Lapsed returns a page of the records, across tenants, whose lease has expired and that should
	// be put in doubt (claim.Record.Overdue), without StepResults. It writes nothing, and no decision depends on it. The
	// caller uses Replace with claim.PutInDoubt, which checks the record again. Lapsed returns
	// ErrClockSuspect while the store distrusts its clock after a jump, and ErrUnavailable until a
	// newly opened store has indexed its leases.
	Lapsed(ctx context.Context, step LapseStep) (Lapses, error)

	// List returns one page of a tenant's records, ordered by consumer and
	// event ID byte for byte. Bodies are not loaded.
	List(ctx context.Context, l List) (Page, error)

	// Scan passes to the callback, in any order, every key that was written before the scan and not
	// deleted since. It stops at the callback's first error and returns it. It is used to rebuild a
	// Bloom filter of the stored keys.
	Scan(ctx context.Context, visit func(claim.Key) error) error

	// Tally counts one page of a tenant's records, in any order. Sum the pages until Cursor is nil.
	// Records written or deleted meanwhile may be missed. All others are counted once.
	Tally(ctx context.Context, step TenantStep) (Tallied, error)

	// Purge deletes one page of a tenant's records, in any state, with their result bodies. Use it
	// only for a tenant that no client can access and whose ID is never reused. Other tenants are
	// not affected.
	//
	// Repeat it until Cursor is nil. Only then is the deletion guaranteed to be visible and
	// durable. A step may be resent, and a purge that lost its cursor can start over. Concurrent
	// writes to the tenant may survive. If they are possible, repeat the purge until it finds no
	// records.
	Purge(ctx context.Context, step TenantStep) (Purged, error)

	// Stats returns the counters that are available without a scan.
	Stats(ctx context.Context) (Stats, error)

	// Ready returns nil if the store can accept a claim now.
	Ready(ctx context.Context) error

	// Close shuts the store down. Calls in flight finish or fail with a sentinel error. Later calls
	// fail with ErrClosed.
	Close() error
}

// Sweep is the request for one step, or call, of Store.Sweep. A store divides its records into
// shards, and a pass is the series of steps that covers one shard.
type Sweep struct {
	Shard  int    // 0 ≤ Shard < Stats.Shards
	Cursor []byte // nil at first, then the previous Swept.Cursor
	Limit  int    // candidates to examine; 1–SweepLimitMax
	// After lets the store skip records that expired before this time; 0 skips none. A pass can
	// thus start where the previous one ended, and avoid the index entries that deleted records
	// left behind. Every step of a pass has the same After.
	After claim.Time
	// DryRun deletes nothing and reports the count in Swept.Due. Different steps of a dry run may
	// count the same key.
	DryRun bool
}

// Swept is the result of one step of Store.Sweep.
type Swept struct {
	Cursor  []byte // nil: the shard is done for now
	Looked  int
	Deleted int
	// Due is how many of the examined candidates (Looked) were sweepable. Deleted is lower if a
	// record changed after it was found.
	Due int
	Now claim.Time
	// OldestDue is the earliest expiry among the due records, or 0 if there are none.
	OldestDue claim.Time
	// OldestExpired is the earliest expiry among the records that were kept because they are still
	// within the grace period, or 0 if none was seen.
	OldestExpired claim.Time
}

// SweepLimitMax bounds one step of a sweep.
const SweepLimitMax = 1000

// LapseStep is the request for one page of expired leases, ordered by lease expiry.
type LapseStep struct {
	Shard  int    // 0 ≤ Shard < Stats.Shards
	Cursor []byte // nil at first, then the previous Lapses.Cursor
	Limit  int    // candidates to examine; 1–LapseLimitMax
	// After, unless 0, skips leases that expired before it, so that a pass can start where the
	// previous one ended. Such a pass may miss records that were written late or while the clock
	// stepped back. An occasional pass with After 0 finds them.
	After claim.Time
}

// LapseLimitMax bounds one step, so that its records fit in one Replace.
const LapseLimitMax = claim.BatchItemsMax

// Check validates the step for a store with the given number of shards.
func (l *LapseStep) Check(shards int) error {
	switch {
	case l.Shard < 0 || l.Shard >= shards:
		return fmt.Errorf("find expired leases: shard %d does not exist; the shard count is %d", l.Shard, shards)
	case l.Limit < 1 || l.Limit > LapseLimitMax:
		return fmt.Errorf("find expired leases: limit %d must be between 1 and %d", l.Limit, LapseLimitMax)
	}
	return nil
}

// Lapses is the result of Store.Lapsed. It may have a cursor but no records, for example if all
// candidates have been completed.
type Lapses struct {
	Records []claim.Record // ordered by LeaseUntil, which is at or before Now
	Cursor  []byte         // nil: the shard is done for now
	Looked  int
	Now     claim.Time
}

// List is the request for one page of a tenant's records.
type List struct {
	Tenant   claim.TenantID
	Consumer string        // "" lists all
	Prefix   string        // event ID prefix; requires Consumer
	States   []claim.State // effective states, which account for expiry as of Page.Now; nil lists all
	Cursor   []byte        // nil for the first page
	Limit    int           // 1–ListLimitMax
	// Filter lets the store skip records. A store may ignore it, so check the page's records again.
	Filter ListFilter
	// ScanLimit is about how many records the call may examine to find matches. 0 selects the
	// store's default, which is a few thousand. Values above ListScanMax count as ListScanMax.
	ScanLimit int
}

const (
	// ListLimitMax bounds one page.
	ListLimitMax = 500
	// ListScanMax bounds the records that one page examines.
	ListScanMax = 1 << 18
)

// Page is the result of Store.List. Only a nil Cursor ends the list. A page may be short or empty,
// because a filtered call examines a bounded number of records.
type Page struct {
	Records []claim.Record
	Now     claim.Time
	Cursor  []byte
	Scanned int // about how many records the page covers, matching or not
}

// TenantStep is the request for one step of Store.Tally or Store.Purge.
type TenantStep struct {
	Tenant claim.TenantID
	Cursor []byte // nil at first, then the previous step's Cursor
	Limit  int    // records to examine; 1–TenantStepMax
	// LimitMax, if above Limit, allows Tally to examine up to that many records. A store may use it
	// to spread a high cost per step, or ignore it. Purge ignores the field.
	LimitMax int
	// Unfinished makes Tally fill in only InDoubtSince and the counts Live, Bookkeeping and InDoubt,
	// without reading completed records. A store may then count all leases in the first step, even if they
	// exceed Limit. A record that changes during the tally may be counted twice. Purge ignores the
	// field.
	Unfinished bool
}

// TenantStepMax bounds one step over a tenant's records.
const TenantStepMax = 1000

// Check validates the step. action names the operation in the error message.
func (t *TenantStep) Check(action string) error {
	if t.Limit < 1 || t.Limit > TenantStepMax {
		return fmt.Errorf("%s: limit %d must be between 1 and %d", action, t.Limit, TenantStepMax)
	}
	return nil
}

// Tallied is the result of one step of Store.Tally.
type Tallied struct {
	Cursor []byte // nil: the tenant is done
	Now    claim.Time
	Counts map[string]Counts // by consumer, for this step only
	// Records lists the records that were counted. It is nil if TenantStep.Unfinished was set.
	Records []TalliedRecord
	// Lag is how long before Now the counts were true. It is 0 unless TenantStep.Unfinished was set
	// and the store read an earlier snapshot.
	Lag time.Duration
	// InDoubtSince is, by consumer, the earliest end of a lease among this step's records in doubt.
	// It is nil unless TenantStep.Unfinished was set.
	InDoubtSince map[string]claim.Time
}

// TalliedRecord is one record's contribution to a tally, and its lifetime.
type TalliedRecord struct {
	Consumer  string
	ClaimedAt claim.Time
	ExpiresAt claim.Time // claim.Never for a record in doubt
	Counts    Counts
}

// Add counts a record of the given size, in its effective state at t.Now. t.Counts must not be nil.
func (t *Tallied) Add(r *claim.Record, bytes int64) {
	one := TalliedRecord{Consumer: r.Key.Consumer, ClaimedAt: r.ClaimedAt, ExpiresAt: r.ExpiresAt}
	one.Counts.Count(r, t.Now, bytes)
	if one.Counts.InDoubt > 0 {
		one.ExpiresAt = claim.Never
	}
	t.Counts[one.Consumer] = t.Counts[one.Consumer].Plus(one.Counts)
	t.Records = append(t.Records, one)
}

// AddUnfinished counts a record only if it has an unexpired lease or is in doubt. Drivers use it in
// place of Add when TenantStep.Unfinished is set.
func (t *Tallied) AddUnfinished(k *claim.Key, r *claim.Record) {
	switch {
	case r.Live(t.Now):
		t.AddLive(k, 1)
	case r.Effective(t.Now) == claim.InDoubt:
		t.AddInDoubt(k.Consumer, 1, r.LeaseUntil)
	}
}

// AddLive counts n unexpired leases of k's consumer. Only a bookkeeping record's key needs its event ID.
func (t *Tallied) AddLive(k *claim.Key, n int64) {
	c := Counts{Live: n}
	if claim.IsBookkeeping(k.EventID) {
		c.Bookkeeping = n
	}
	t.Counts[k.Consumer] = t.Counts[k.Consumer].Plus(c)
}

// AddInDoubt counts n records in doubt, the earliest of whose leases ended at since.
func (t *Tallied) AddInDoubt(consumer string, n int64, since claim.Time) {
	if n == 0 {
		return
	}
	t.Counts[consumer] = t.Counts[consumer].Plus(Counts{InDoubt: n})
	if t.InDoubtSince == nil {
		t.InDoubtSince = map[string]claim.Time{}
	}
	if earlier, ok := t.InDoubtSince[consumer]; !ok || since < earlier {
		t.InDoubtSince[consumer] = since
	}
}

// Counts counts records by their effective state at Tallied.Now. Expired records occupy space until
// they are swept, so they count in Keys and Bytes only.
type Counts struct {
	Keys      int64
	Live      int64 // leases that are held
	Lapsed    int64 // expired leases that are not in doubt
	InDoubt   int64 // includes expired leases under HOLD; see claim.Record.Effective
	Completed int64
	Bytes     int64 // record sizes; see codec.RecordBytes
	// Bookkeeping is the part of Live that the consumer loop holds for its own use. Only a tally with
	// TenantStep.Unfinished counts it.
	Bookkeeping int64
}

// Count adds a record of the given size, in its effective state at now.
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

// Plus returns the sum of c and o.
func (c Counts) Plus(o Counts) Counts {
	return Counts{
		Keys: c.Keys + o.Keys, Live: c.Live + o.Live, Lapsed: c.Lapsed + o.Lapsed,
		InDoubt: c.InDoubt + o.InDoubt, Completed: c.Completed + o.Completed, Bytes: c.Bytes + o.Bytes,
		Bookkeeping: c.Bookkeeping + o.Bookkeeping,
	}
}

// Purged is the result of one step of Store.Purge. Looked and Deleted count the records examined
// and deleted. Deleted may be too low if the driver retried.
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
	// ClockSuspect means that the store distrusts its clock after a jump. It refuses grants that
	// depend on the expiry of a record or lease.
	ClockSuspect bool
	// ClockBehind means that the clock is far behind the store time already reached. The store
	// refuses all claims.
	ClockBehind bool
	// RecordsEstimate and DiskBytes are estimates, or -1 if they would require a scan.
	RecordsEstimate int64
	DiskBytes       int64
	// LogBytes is the part of DiskBytes used by the write-ahead log, or 0 if there is none. The log
	// covers only unflushed data, so it does not grow with the number of records.
	LogBytes int64
	// FreeBytes is the free disk space, or -1 if unknown. When it is low, the store rejects new
	// claims and drops result bodies.
	FreeBytes int64
	// Filter describes the driver's Bloom filter, if it has one.
	Filter FilterStats
}

// FilterStats describe a Bloom filter, which saves reads of keys that have no record.
type FilterStats struct {
	Ready          bool
	Keys           int64
	Bytes          int64
	Fill           float64 // fraction of bits set
	Skipped        int64   // reads avoided by a negative result
	Passed         int64   // reads performed after a positive result
	FalsePositives int64
	Audited        int64 // negative results that were verified by a read
	AuditHits      int64 // audited negatives that were wrong, which indicates corruption
	Rebuilds       int64
}
