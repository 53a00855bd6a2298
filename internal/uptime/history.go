package uptime

import (
	"cmp"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// Grace is the uptime that a holder gets after an outage. It covers a client's reconnection, the
	// longest pause between its resends, and a load balancer's health checks.
	Grace = 30 * time.Second
	// creditMin is what even the shortest period counts for, so that a crash loop uses Grace up.
	creditMin = time.Second
)

// period is a stretch of store time in which some server could store reports without a break.
type period struct {
	From claim.Time `json:"from_us"`
	To   claim.Time `json:"to_us"`
}

// history lists disjoint periods in order. Any other time is an outage, including all time before the
// first period. A history is immutable.
type history []period

// union merges periods as of now. It drops what lies in the future, as after a step of the clock, and
// what is too old to matter.
func union(periods []period, now claim.Time) history {
	var h history
	for _, p := range slices.SortedFunc(slices.Values(periods), func(a, b period) int { return cmp.Compare(a.From, b.From) }) {
		p.To = min(p.To, now)
		switch last := len(h) - 1; {
		case p.From > p.To:
		case last >= 0 && p.From <= h[last].To:
			h[last].To = max(h[last].To, p.To)
		default:
			h = append(h, p)
		}
	}
	for len(h) > 1 && h[1:].total() >= Grace {
		h = h[1:]
	}
	return h
}

// total adds up the periods. The last one may still grow, so it gets no minimum.
func (h history) total() (sum time.Duration) {
	for i, p := range h {
		length := p.To.Sub(p.From)
		if i < len(h)-1 {
			length = max(length, creditMin)
		}
		sum += length
	}
	return sum
}

// graceLeft returns how much more uptime the holder of an expired lease gets. The count starts at the
// end of the last outage that began before the lease's end. Later outages only interrupt it.
func (h history) graceLeft(granted, leaseEnd claim.Time) time.Duration {
	i := slices.IndexFunc(h, func(p period) bool { return leaseEnd <= p.To })
	switch {
	case i < 0: // that outage is not known to have ended
		return Grace
	case granted >= h[i].From: // no outage touched the lease
		return 0
	}
	return max(Grace-h[i:].total(), 0)
}
