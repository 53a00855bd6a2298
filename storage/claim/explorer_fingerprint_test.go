//go:build !race

package claim

import "slices"

// fingerprinter encodes a model state so that states that behave alike get the same
// fingerprint, and the search visits only one of them. Times are relative to now, and
// past times are clamped where no rule distinguishes them. Old fencing tokens are encoded by rank.
type fingerprinter struct {
	now    Time
	fences []Fence // older than now, ascending, unique
	out    []byte
}

const graceTime = Time(shortGrace / tick)

// fingerprint is a length and that many bytes. Without pointers, a set of them costs the garbage
// collector nothing.
type fingerprint [88]byte

func (x *explorer) fingerprint(w *modelState) (mark fingerprint) {
	f := &x.printer
	f.now, f.fences, f.out = w.now, f.fences[:0], f.out[:0]
	f.collectOldFences(w)
	f.record(w.rec)
	f.ledger(&w.ledger)
	f.add(f.since(x.cutoff, 0))
	for i := range w.clients {
		c := &w.clients[i]
		// The test's attempt IDs differ only in byte 15.
		f.add(c.attempt[15], f.fence(c.fence), c.late.attempt[15], f.fence(c.late.fence), boolByte(c.gaveUp))
		if c.pending != nil {
			f.add('t', c.pending.req.Attempt[15], boolByte(c.pending.req.Record != nil)|gateByte(c.pending.req.Gate)<<1)
			f.swap(&c.pending.swap, w.rec)
		}
		f.add('|')
	}
	if v := w.admin.verb; v != nil {
		f.add(byte(v.Kind), byte(v.State), f.fence(v.Fence))
		f.swap(w.admin.swap, w.rec)
	}
	f.add('|')
	f.swap(w.monitor, w.rec)
	f.swap(w.retain, w.rec)
	f.pendingSave(w.save, w.rec)
	f.add(boolByte(w.rec.Policy.Retention == x.newPolicy.Retention))
	mark[0] = byte(len(f.out))
	copy(mark[1:1+len(f.out)], f.out) // panics if it does not fit
	return mark
}

func (f *fingerprinter) add(b ...byte) { f.out = append(f.out, b...) }

func (f *fingerprinter) record(r *Record) {
	f.add(byte(r.State), byte(r.Takeover)|boolByte(r.Abandoned)<<2|boolByte(r.AtCap())<<3, clampAttempt(r.Attempt), r.AttemptID[15], f.fence(r.Fence), completionByte(r.Completion))
	f.progress(r.Progress, r.Attempt)
	if len(r.Digests) > 0 {
		f.add(r.Digests[0].Value[0])
	}
	until := r.HoldUntil
	if r.State != InProgress {
		until = 0 // no rule reads it in other states
	}
	f.add('|', f.since(r.LeaseUntil, 0), f.since(until, 0), f.since(r.ExpiresAt, graceTime), '|')
}

// ledger encodes the checker's own account of past grants and results.
func (f *fingerprinter) ledger(p *ledger) {
	f.add(p.last.attempt[15], f.fence(p.last.fence), clampAttempt(p.number), f.since(p.leaseUntil, 0), f.since(p.expires, graceTime))
	f.add(clampAttempt(p.counted), boolByte(p.finished)|boolByte(p.doubt)<<1|boolByte(p.leaseExpired)<<2|boolByte(p.abandoned)<<3, completionByte(p.reported), f.since(p.reportedUntil, 0))
	f.progressLedger(&p.progress)
}

// swap encodes a pending swap's version relative to the record's, clamped at three behind.
func (f *fingerprinter) swap(s *Swap, rec *Record) {
	if s != nil {
		f.add(byte(s.Kind), f.fence(s.Fence), byte(max(-1, min(rec.Version-s.Version, 3))))
	}
}

// since returns t relative to now. All times more than memory ago encode alike.
func (f *fingerprinter) since(t Time, memory Time) byte {
	return byte(max(-memory, min(t-f.now, 100)))
}

// fence encodes a fencing token: 0 for none, 100 plus its lead over the clock, or else its rank among the old ones.
func (f *fingerprinter) fence(fence Fence) byte {
	if fence == 0 {
		return 0
	}
	if ahead := fence - Fence(f.now); ahead >= 0 {
		return byte(100 + ahead)
	}
	i, _ := slices.BinarySearch(f.fences, fence)
	return byte(len(f.fences) - i)
}

func (f *fingerprinter) collectOldFences(w *modelState) {
	f.addIfOld(w.rec.Fence, w.ledger.last.fence)
	for i := range w.clients {
		f.addIfOld(w.clients[i].fence, w.clients[i].late.fence)
		if t := w.clients[i].pending; t != nil {
			f.addIfOld(t.swap.Fence)
		}
	}
	if v := w.admin.verb; v != nil {
		f.addIfOld(v.Fence)
	}
	if w.admin.swap != nil {
		f.addIfOld(w.admin.swap.Fence)
	}
	if w.monitor != nil {
		f.addIfOld(w.monitor.Fence)
	}
	if w.retain != nil {
		f.addIfOld(w.retain.Fence)
	}
	if w.save != nil {
		f.addIfOld(w.save.swap.Fence)
	}
	slices.Sort(f.fences)
	f.fences = slices.Compact(f.fences)
}

func (f *fingerprinter) addIfOld(fences ...Fence) {
	for _, fence := range fences {
		if fence != 0 && fence < Fence(f.now) {
			f.fences = append(f.fences, fence)
		}
	}
}

// clampAttempt clamps an attempt number, because the highest attempt cap in the scenarios is two.
func clampAttempt(attempt uint32) byte { return byte(min(attempt, 3)) }

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

func completionByte(c *Completion) byte {
	if c == nil {
		return 0
	}
	return c.Sum[0] | 1
}
