package arbiter

import "sync/atomic"

// Stats holds the gauges and cumulative counters of an Arbiter, which queues requests and sends
// them to the store in batches.
type Stats struct {
	Claims, Transitions, Saves, Lookups LaneStats

	Waiters        int64 // claims that are waiting for another attempt to end
	WatchedKeys    int64 // keys they wait for
	WaitersRefused int64 // claims that could not wait because of a waiter limit
	Polls          int64 // store reads of watched keys
}

// LaneStats holds the counters of one queue: claims, transitions (completions, extensions and
// releases), saves or lookups. One call to the Arbiter queues one or more requests, called items.
type LaneStats struct {
	Batches    int64 // batches processed
	Items      int64 // items processed, including retries
	Folded     int64 // items that repeated a key within their batch
	Trips      int64 // store calls
	Again      int64 // calls that were requeued
	Overloaded int64 // items rejected by a full queue
	Dropped    int64 // items canceled before they were sent
	Left       int64 // calls canceled after they were sent
	Queued     int64 // items in the queue now
}

type laneCounters struct {
	batches, items, folded, trips, again, overloaded, dropped, left atomic.Int64
}

// Stats returns the counters.
func (a *Arbiter) Stats() Stats {
	s := a.waits.stats()
	s.Claims, s.Transitions, s.Saves, s.Lookups = a.claims.stats(), a.transitions.stats(), a.saves.stats(), a.lookups.stats()
	return s
}

// stats includes the side lane.
func (l *lane[Q, A]) stats() (s LaneStats) {
	for ; l != nil; l = l.side {
		c := &l.count
		s.Batches, s.Items, s.Folded, s.Trips = s.Batches+c.batches.Load(), s.Items+c.items.Load(), s.Folded+c.folded.Load(), s.Trips+c.trips.Load()
		s.Again, s.Overloaded = s.Again+c.again.Load(), s.Overloaded+c.overloaded.Load()
		s.Dropped, s.Left = s.Dropped+c.dropped.Load(), s.Left+c.left.Load()
		l.mu.Lock()
		s.Queued += int64(l.mu.items)
		l.mu.Unlock()
	}
	return s
}
