package sqlstore

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// On CockroachDB, every finished lease leaves a tombstone in the lease indexes for hours. A reader
// of expired leases would step over all of them to find the few live entries.
//
// Servers only write leases that end in the future, so a past range of these indexes can lose
// entries but not gain any. The store scans each range once, and records which expiry times are
// still in use. Readers skip the rest. The record is a registry note, so all servers share it and a
// backup restores it together with the claims.

const (
	// LeaseGapNotes is the name prefix of those notes. Anything that writes leases with past expiry
	// times must delete them. Deleting them is always safe.
	LeaseGapNotes = "store/lease-gap/"
	// gapAgeMax is how far back readers skip. Older tombstones have been collected, because
	// gc.ttlseconds defaults to four hours. It also bounds how long a wrong note can hide a lease.
	gapAgeMax = 12 * time.Hour
	// gapRefresh is how often a gap is extended while it has readers.
	gapRefresh = 15 * time.Second
	// gapFirstScan is the length of the first range that an extension scans.
	gapFirstScan = 5 * time.Minute
	// gapExceptionsMax bounds leaseGap.Except. A full gap stops growing until some leases are gone.
	gapExceptionsMax = 1000
)

// leaseGap states that no lease expires in [From, To), other than at the times in Except. The zero
// value skips nothing.
type leaseGap struct {
	From      claim.Time   `json:"from_us"`
	To        claim.Time   `json:"to_us"`
	Except    []claim.Time `json:"except_us,omitempty"` // sorted
	RefreshAt claim.Time   `json:"refresh_us"`
}

// validAt returns the part of g that readers may skip at the given time. Nothing is left if the
// clock has stepped back so far that new leases could end in the gap.
func (g leaseGap) validAt(now claim.Time) leaseGap {
	oldest := max(now.Add(-gapAgeMax), 0)
	if g.To <= oldest || now < g.To.Add(nodeSkewMax/2) {
		return leaseGap{From: oldest, To: oldest}
	}
	g.From = max(g.From, oldest)
	first, _ := slices.BinarySearch(g.Except, g.From)
	g.Except = g.Except[first:]
	return g
}

// extended returns g after a scan up to the given time, which found these sorted expiry times.
func (g leaseGap) extended(to claim.Time, found []claim.Time) leaseGap {
	if len(found) > gapExceptionsMax {
		to, found = found[gapExceptionsMax], found[:gapExceptionsMax]
	}
	return leaseGap{From: g.From, To: to, Except: found}
}

// args returns the three parameters with which a statement skips the gap.
func (g leaseGap) args() []any {
	return []any{timestamp(g.From), timestamp(g.To), append(timestamps{}, g.Except...)}
}

// leaseSet is a set of leases that has its own gap.
type leaseSet struct {
	note string // no name is a prefix of another, because noteQuery matches prefixes
	scan sqlText
	args []any // the parameters of scan after the first four
}

// monitoredLeases are all tenants' leases that end in doubt, which includes all leases under HOLD.
var monitoredLeases = leaseSet{note: LeaseGapNotes + "monitored", scan: sqlGapMonitored}

// regrantLeases are a tenant's leases under REGRANT.
func regrantLeases(tenant claim.TenantID) leaseSet {
	return leaseSet{note: fmt.Sprintf("%s%d/regrant", LeaseGapNotes, tenant), scan: sqlGapRegrant, args: []any{int64(tenant)}}
}

// currentGap returns the gap of a set, and first extends it if that is due. A failure is only
// logged, because a shorter gap gives readers the same rows.
func (s *Store) currentGap(ctx context.Context, set leaseSet, now claim.Time) leaseGap {
	var doc []byte
	err := s.exec(ctx, s.sweeps, readsUnconfirmed, func(*txn) []query { return []query{noteQuery(set.note, &doc, new(claim.Time))} })
	var gap leaseGap
	if err != nil || json.Unmarshal(doc, &gap) != nil {
		gap = leaseGap{}
	}
	gap = gap.validAt(now)
	// A statement in flight, or a node with a slow clock, may still write a lease after this time.
	settled := now.Add(-s.cfg.CallTimeout - nodeSkewMax)
	// The scans double in length, so an idle period takes few of them. Each is saved, so if one
	// times out, the next call resumes with a short one.
	for length := gapFirstScan; err == nil && now >= gap.RefreshAt && gap.To < settled; length *= 2 {
		to := min(gap.To.Add(length), settled)
		if gap, err = s.extendGap(ctx, set, gap, to); err != nil {
			break
		}
		if gap.To == settled || gap.To < to {
			gap.RefreshAt = now.Add(gapRefresh)
		}
		err = s.saveGap(ctx, set, gap)
	}
	if err != nil && ctx.Err() == nil {
		s.cfg.Logger.WarnContext(ctx, "could not record which lease index entries to skip; lists and counts may be slower", "note", set.note, "error", err)
	}
	return gap
}

// extendGap rechecks the exceptions of a gap and scans from its end to the given time. On error, it
// returns the gap unchanged.
func (s *Store) extendGap(ctx context.Context, set leaseSet, gap leaseGap, to claim.Time) (leaseGap, error) {
	var found []claim.Time
	args := []any{timestamp(gap.To), timestamp(to), append(timestamps{}, gap.Except...), int64(gapExceptionsMax + 1)}
	err := s.execScan(ctx, s.sweeps, func() []query {
		found = nil
		return []query{{sql: set.scan, args: slices.Concat(args, set.args), row: func(r row) error {
			found = append(found, r.time())
			return r.end()
		}}}
	})
	if err != nil {
		return gap, err
	}
	return gap.extended(to, found), nil
}

// saveGap needs no compare-and-set, because every server's gap is correct on its own.
func (s *Store) saveGap(ctx context.Context, set leaseSet, gap leaseGap) error {
	doc, err := json.Marshal(gap)
	if err != nil {
		return err
	}
	return s.exec(ctx, s.sweeps, writes, func(*txn) []query {
		return []query{{sql: sqlRegistryNotePut, args: clockArgs(storetime.Bounds{}, set.note, doc, gapAgeMax)}}
	})
}

// dropGaps returns the statements that delete the gaps into which imported records could fall.
func dropGaps(records []claim.Record) (drops []query) {
	notes := []string{monitoredLeases.note}
	for i := range records {
		if records[i].State == claim.InProgress {
			notes = append(notes, regrantLeases(records[i].Key.Tenant).note)
		}
	}
	slices.Sort(notes)
	for _, note := range slices.Compact(notes) {
		drops = append(drops, query{sql: sqlRegistryNoteDrop, args: []any{note}})
	}
	return drops
}
