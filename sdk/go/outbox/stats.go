package outbox

import "sync/atomic"

// Stats holds a relay's counters since [NewRelay]. For the number of unpublished events,
// use [Outbox.Backlog].
type Stats struct {
	// Sent counts events that were published and marked as sent. Refused counts failed attempts
	// that will be retried. Parked counts events that the relay gave up on and set aside.
	Sent, Refused, Parked uint64
	// Lost counts publish results that could not be saved in the outbox table, because the relay's
	// lease on the event had expired. Those events are published again.
	Lost uint64
	// Failures counts batches and sweeps that failed because of a database error or an
	// unavailable broker.
	Failures uint64
	// Swept counts the rows that cleanup has deleted: old events and unused ordering keys.
	Swept uint64
}

type counters struct {
	sent, refused, parked, lost, failures, swept atomic.Uint64
}

func (c *counters) add(results []publishResult, recorded map[string]bool) {
	for _, result := range results {
		switch {
		case !recorded[result.ID]:
			c.lost.Add(1)
		case result.State == stateSent:
			c.sent.Add(1)
		case result.State == stateParked:
			c.parked.Add(1)
		case !result.Uncounted:
			c.refused.Add(1)
		}
	}
}

// Stats returns the current counters. It is safe to call during Run.
func (r *Relay) Stats() Stats {
	c := &r.counts
	return Stats{
		Sent: c.sent.Load(), Refused: c.refused.Load(), Parked: c.parked.Load(), Lost: c.lost.Load(),
		Failures: c.failures.Load(), Swept: c.swept.Load(),
	}
}
