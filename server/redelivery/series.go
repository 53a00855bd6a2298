package redelivery

import (
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/retention/advise"
	"github.com/warifu/warifu/storage/claim"
)

type seriesKey struct {
	tenant   claim.TenantID
	consumer string // empty for undeclared consumers
}

// series holds this process's redelivery statistics for one consumer under one policy. They are
// periodically flushed to the registry.
type series struct {
	tenant            claim.TenantID
	window, retention time.Duration
	since             claim.Time

	ages, tooOld histogram     // ages of duplicates, and how far TOO_OLD events exceeded the retention
	late, gaps   atomic.Uint64 // late: duplicates after the window; gaps: TOO_OLD events younger than the current retention

	flushed atomic.Pointer[counts] // totals at the latest flush; nil before the first
}

func (s *series) flushedCounts() *counts {
	if c := s.flushed.Load(); c != nil {
		return c
	}
	return &counts{}
}

// histogram counts durations in buckets. It is like advise.Ages, but safe for concurrent use.
type histogram struct {
	buckets [advise.Buckets]atomic.Uint64
	max     atomic.Int64
}

func (h *histogram) observe(age time.Duration) {
	h.buckets[advise.Bucket(age)].Add(1)
	for {
		largest := h.max.Load()
		if int64(age) <= largest || h.max.CompareAndSwap(largest, int64(age)) {
			return
		}
	}
}

func (h *histogram) read() (a advise.Ages) {
	// Read the maximum before the buckets. The observe method writes the bucket first, so the
	// result's buckets always include the sample that set its maximum.
	a.Max = time.Duration(h.max.Load())
	for i := range h.buckets {
		a.Counts[i] = h.buckets[i].Load()
	}
	return a
}

// counts is a snapshot of a series, or the difference between two snapshots.
type counts struct {
	Ages, TooOld advise.Ages
	Late, Gaps   uint64
}

func (s *series) read() counts {
	late, gaps := s.late.Load(), s.gaps.Load() // read before s.ages, so that every duplicate counted as late is also in that histogram
	return counts{Ages: s.ages.read(), TooOld: s.tooOld.read(), Late: late, Gaps: gaps}
}

// since subtracts an earlier snapshot. The maximum ages stay unchanged.
func (c counts) since(before *counts) counts {
	for i := range c.Ages.Counts {
		c.Ages.Counts[i] -= before.Ages.Counts[i]
		c.TooOld.Counts[i] -= before.TooOld.Counts[i]
	}
	c.Late, c.Gaps = c.Late-before.Late, c.Gaps-before.Gaps
	return c
}

func (c *counts) add(d *counts) {
	c.Ages.Add(&d.Ages)
	c.TooOld.Add(&d.TooOld)
	c.Late, c.Gaps = c.Late+d.Late, c.Gaps+d.Gaps
}

// empty reports whether all counts are zero. It ignores the maximum ages.
func (c *counts) empty() bool {
	return c.Ages.Total()+c.TooOld.Total()+c.Late+c.Gaps == 0
}
