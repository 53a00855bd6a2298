package arbiter

import "sync/atomic"

// Stats holds the arbiter's gauges and cumulative counters.
type Stats struct {
	Claims, Transitions, Lookups LaneStats

	Waiters        int64 // claims currently waiting
	WatchedKeys    int64 // keys they wait for
	WaitersRefused int64 // claims that could not wait because of a waiter limit
	Polls          int64 // store reads of watched keys
}

// LaneStats holds the counters of one queue: claims, transitions or lookups.
type LaneStats struct {
	Batches    int64 // batches processed
	Items      int64 // items processed, including retries
	Folded     int64 // items that repeated a key within their batch
	Trips      int64 // store calls
	Again      int64 // calls that were requeued
	Overloaded int64 // items rejected by a full queue
	Dropped    int64 // items canceled before they were sent
	Left       int64 // calls canceled after they were sent
	Queued     int64 // items waiting for a sender now
}

type laneCounters struct {
	batches, items, folded, trips, again, overloaded, dropped, left atomic.Int64
}

// Stats returns the counters.
func (a *Arbiter) Stats() Stats {
	s := a.waits.stats()
	s.Claims, s.Transitions, s.Lookups = a.claims.stats(), a.transitions.stats(), a.lookups.stats()
	return s
}

func (l *lane[Q, A]) stats() LaneStats {
	c := &l.count
	s := LaneStats{
		Batches: c.batches.Load(), Items: c.items.Load(), Folded: c.folded.Load(), Trips: c.trips.Load(),
		Again: c.again.Load(), Overloaded: c.overloaded.Load(), Dropped: c.dropped.Load(), Left: c.left.Load(),
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.Queued = int64(l.mu.items)
	return s
}
