package redelivery

import (
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/retention/advise"
	"github.com/warifu/warifu/storage/claim"
)

// seriesKey says whose a series is.
type seriesKey struct {
	tenant   claim.TenantID
	consumer string // "": all that are not declared
}

// series is what this process has counted of one consumer under one policy.
type series struct {
	tenant            claim.TenantID
	window, retention time.Duration
	since             claim.Time

	ages, tooOld histogram
	late, gaps   atomic.Uint64

	flushed atomic.Pointer[counts] // to the registry; nil: nothing was
}

// flushedCounts is what need not be added to the registry any more.
func (s *series) flushedCounts() *counts {
	if c := s.flushed.Load(); c != nil {
		return c
	}
	return &counts{}
}

// histogram is advise.Ages that many count in.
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
	// The largest first: a count that comes in between has its own in the next.
	a.Max = time.Duration(h.max.Load())
	for i := range h.buckets {
		a.Counts[i] = h.buckets[i].Load()
	}
	return a
}

// counts are what a series has, or what came since.
type counts struct {
	Ages, TooOld advise.Ages
	Late, Gaps   uint64
}

func (s *series) read() counts {
	late, gaps := s.late.Load(), s.gaps.Load() // before the ages that they are of
	return counts{Ages: s.ages.read(), TooOld: s.tooOld.read(), Late: late, Gaps: gaps}
}

// since is what was counted after before. Its largest ages are those of all.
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

// empty reports whether nothing was counted, whatever the largest ages are.
func (c *counts) empty() bool {
	return c.Ages.Total()+c.TooOld.Total()+c.Late+c.Gaps == 0
}
