package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A sweep walks the engine's expiry index from Sweep.After; what is in memory
// and due is written out first. An entry lists keys that were flushed together
// with an expiry in one bucket; their records are read outside the lock, and
// deleted under it if they are still due. A record whose expiry has
// moved has a later entry. Entries whose bucket is due as a whole are used up
// and go, as one range, with the records.

// found is what one step of a sweep looks at.
type candidates struct {
	keys         [][]byte
	cursor       []byte // where the next step begins; nil at the end
	consumedTo   []byte // entries before this key are used up; nil: none
	consumedFrom []byte // first of them
	dryRun       bool   // nothing is to be deleted

	// records are what the engine held for keys while oldest was the oldest memtable.
	records []candidate
	oldest  *memtable
}

// candidate is a stored record without a body that is stored aside.
type candidate struct {
	claim.Record
	separateBody bool
}

// Sweep implements storage.Store.
func (s *Store) Sweep(ctx context.Context, sw storage.Sweep) (storage.Swept, error) {
	if sw.Shard != 0 {
		return storage.Swept{}, fmt.Errorf("sweep: shard %d does not exist; the embedded store has one shard", sw.Shard)
	}
	if sw.Limit < 1 || sw.Limit > storage.SweepLimitMax {
		return storage.Swept{}, fmt.Errorf("sweep: limit %d must be between 1 and %d", sw.Limit, storage.SweepLimitMax)
	}
	if err := s.enter(ctx, 0); err != nil {
		return storage.Swept{}, err
	}
	defer s.closeMu.RUnlock()
	now, err := s.sweepTime()
	if err != nil {
		return storage.Swept{}, err
	}
	if err := s.flushDue(ctx, bucketOf(now.Add(-s.cfg.SweepGrace))); err != nil {
		return storage.Swept{}, err
	}
	cand, err := s.sweepCandidates(sw, now)
	if err != nil {
		return storage.Swept{}, err
	}
	scanned := len(cand.keys)
	if err := s.readCandidates(ctx, &cand); err != nil {
		return storage.Swept{}, s.wrapError("sweep", err)
	}
	if s.cfg.hooks.sweepFound != nil {
		s.cfg.hooks.sweepFound()
	}
	cand.dryRun = sw.DryRun
	out := storage.Swept{Cursor: cand.cursor, Looked: scanned}
	c, err := s.sweepDelete(ctx, cand, &out)
	if err != nil {
		return storage.Swept{}, err
	}
	if c == nil { // a dry run
		return out, nil
	}
	return out, s.waitDurable(ctx, c)
}

// sweepCandidates collects up to the limit of due keys. The cursor is an index
// key and, after it, how many keys of that entry were dealt with.
func (s *Store) sweepCandidates(sw storage.Sweep, now claim.Time) (cand candidates, err error) {
	at := sweepCursor{entry: expiryLower}
	if sw.Cursor != nil {
		if at, err = parseSweepCursor(sw.Cursor); err != nil {
			return cand, err
		}
	}
	if first := expiryKey(bucketOf(max(sw.After, 0)), 0, 0); bytes.Compare(at.entry, first) < 0 {
		at = sweepCursor{entry: first}
	}
	due := now.Add(-s.cfg.SweepGrace)
	upper := expiryKey(bucketOf(due)+1, 0, 0)
	if bytes.Compare(at.entry, upper) >= 0 {
		return cand, nil
	}
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: at.entry, UpperBound: upper})
	if err != nil {
		return cand, s.wrapError("sweep", err)
	}
	defer func() { err = errors.Join(err, s.wrapError("sweep", it.Close())) }()
	allDueBefore := expiryKey(bucketOf(due), 0, 0) // entries before it are due as a whole
	for ok := it.First(); ok; ok = it.Next() {
		entry := bytes.Clone(it.Key())
		if at.done == 0 || !bytes.Equal(entry, at.entry) {
			at = sweepCursor{entry: entry, allDue: bytes.Compare(entry, allDueBefore) < 0}
		}
		if done, err := cand.addEntry(it.Value(), &at, sw.Limit); err != nil || !done {
			return cand, s.wrapError("sweep", err)
		}
		at.done = 0
	}
	return cand, s.wrapError("sweep", it.Error())
}

// addEntry adds the keys of one entry, from where at stands, and reports whether
// there was room for all of them; otherwise at is where the next step begins.
func (c *candidates) addEntry(data []byte, at *sweepCursor, limit int) (done bool, err error) {
	n := 0
	err = eachInExpiryEntry(data, func(key []byte) error {
		if n++; n <= at.done {
			return nil
		}
		if len(c.keys) == limit {
			return errStop
		}
		c.keys = append(c.keys, bytes.Clone(key))
		return nil
	})
	if errors.Is(err, errStop) {
		at.done = n - 1
		c.cursor = at.encode()
		return false, nil
	}
	if err == nil && at.allDue {
		if c.consumedTo == nil {
			c.consumedFrom = at.entry
		}
		c.consumedTo = append(bytes.Clone(at.entry), 0)
	}
	return true, err
}

var errStop = errors.New("stop")

// sweepCursor is where a step begins: an index entry and how many of its keys
// were looked at. whole: all of it was due when the first of them was. An entry
// that became due in between is not used up: its first keys may have been left.
type sweepCursor struct {
	entry  []byte
	done   int
	allDue bool
}

const cursorAllDue = 1 << 31

func (c *sweepCursor) encode() []byte {
	n := uint32(c.done)
	if c.allDue {
		n |= cursorAllDue
	}
	return binary.BigEndian.AppendUint32(slices.Clone(c.entry), n)
}

func parseSweepCursor(b []byte) (sweepCursor, error) {
	if len(b) != expiryKeyLen+4 || b[0] != expiryPrefix {
		return sweepCursor{}, storage.ErrCursor
	}
	n := binary.BigEndian.Uint32(b[expiryKeyLen:])
	return sweepCursor{slices.Clone(b[:expiryKeyLen]), int(n &^ cursorAllDue), n&cursorAllDue != 0}, nil
}

// readCandidates reads the candidates' records from the engine in key order. It
// loads no body that is stored aside, and claims do not wait for it.
func (s *Store) readCandidates(ctx context.Context, cand *candidates) (err error) {
	// A record whose expiry moved has several entries; it goes once.
	slices.SortFunc(cand.keys, bytes.Compare)
	cand.keys = slices.CompactFunc(cand.keys, bytes.Equal)
	cand.records = make([]candidate, len(cand.keys))
	s.mu.Lock()
	cand.oldest = s.oldestMemtable()
	s.mu.Unlock()
	it, err := s.db.NewIterWithContext(ctx, &pebble.IterOptions{LowerBound: recordLower, UpperBound: recordUpper})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for i, encoded := range cand.keys {
		if !it.SeekPrefixGE(encoded) {
			if err := it.Error(); err != nil {
				return err
			}
			continue
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		c := &cand.records[i]
		if c.separateBody, err = decodeRecord(&c.Record, claim.Key{}, value); err != nil {
			return err
		}
	}
	return nil
}

// oldestMemtable is the next to be flushed. As long as it stays the same, every
// write since is still in memory. Store.mu is held.
func (s *Store) oldestMemtable() *memtable {
	if f := &s.mu.memtables; len(f.frozen) > 0 {
		return f.frozen[0]
	}
	return s.mu.memtables.active
}

// refreshCandidates reads again the records that may have changed since
// readCandidates. Store.mu is held.
func (s *Store) refreshCandidates(cand *candidates) (err error) {
	flushed := s.oldestMemtable() != cand.oldest
	for i, encoded := range cand.keys {
		hash := maphash.Bytes(s.seed, encoded)
		if !flushed && s.memtableValue(hash, encoded) == nil {
			continue
		}
		c := &cand.records[i]
		*c = candidate{}
		if c.separateBody, err = s.readLocked(hash, encoded, claim.Key{}, &c.Record); err != nil {
			return err
		}
	}
	return nil
}

// sweepDelete deletes what is still due and the index entries that are used up.
// A dry run has no commit.
func (s *Store) sweepDelete(ctx context.Context, cand candidates, out *storage.Swept) (*commit, error) {
	if err := s.lockToWrite(ctx); err != nil {
		return nil, err
	}
	defer s.mu.Unlock()
	if err := s.refreshCandidates(&cand); err != nil {
		return nil, err
	}
	now, err := s.sweepTime()
	if err != nil {
		return nil, err
	}
	out.Now = now
	b := newBuilder(s.clock.read().Now)
	for i, key := range cand.keys {
		s.sweepOne(b, key, &cand.records[i], cand.dryRun, out)
	}
	if cand.dryRun {
		b.discard()
		return nil, nil
	}
	// No entry comes to lie in the range later: what is still in memory expires
	// after the time of this sweep.
	if cand.consumedTo != nil {
		b.deleteRange(cand.consumedFrom, cand.consumedTo)
	}
	c := s.apply(b)
	s.filter.records.Add(-int64(out.Deleted))
	s.flushAfterSweep(cand)
	return c, nil
}

// sweepFlushMin is how many keys the next sweep may meet again in index entries
// that are used up.
const sweepFlushMin = 1000

// flushAfterSweep has what was deleted written out when a sweep is at its end: ranges take
// effect with that, and until then the next sweep meets all of their keys again.
// Store.mu is held.
func (s *Store) flushAfterSweep(cand candidates) {
	if s.mu.swept += len(cand.keys); cand.cursor == nil && s.mu.swept >= sweepFlushMin {
		s.mu.swept = 0
		s.freeze()
	}
}

func (s *Store) sweepOne(b *builder, encoded []byte, rec *candidate, dry bool, out *storage.Swept) {
	if !rec.Sweepable(out.Now, s.cfg.SweepGrace) {
		if rec.Expired(out.Now) && (out.OldestExpired == 0 || rec.ExpiresAt < out.OldestExpired) {
			out.OldestExpired = rec.ExpiresAt
		}
		return
	}
	out.Due++
	if out.OldestDue == 0 || rec.ExpiresAt < out.OldestDue {
		out.OldestDue = rec.ExpiresAt
	}
	if dry {
		return
	}
	// Just after a restart fences come from the floor, which stands still until
	// the clock has passed it: the key's next life begins above this one.
	s.mu.floor = max(s.mu.floor, rec.Fence+1)
	out.Deleted++
	b.delete(encoded)
	b.trackLease(encoded, nil, &rec.Record)
	if rec.separateBody {
		b.delete(appendBodyKey(nil, encoded))
	}
}
