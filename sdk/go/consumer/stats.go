package consumer

import (
	"sync/atomic"
	"time"
)

// Stats is a snapshot of a consumer's metrics. The fields from InFlight on are gauges; the
// others count since New.
type Stats struct {
	Received     int64 // deliveries; a parked message counts again each time it is retried
	Applied      int64 // handler runs that completed or rejected their event
	Duplicates   int64 // deliveries that already had a stored result
	Failures     int64 // handler errors and panics
	DeadLettered int64
	Parked       int64 // messages moved from the source to the parking destination
	Reconnects   int64
	BrokerErrors int64 // failures to extend, acknowledge, release, park or dead-letter a message
	Skipped      int64 // messages that Config.Skip selected
	InFlight     int64 // messages that are fetched and not yet finished
	Paused       int64 // in-flight messages that wait for an outage to end
	Waiting      int64 // in-flight messages that are delayed, and do not count towards Config.Concurrency
	Abandoned    int64 // handlers that ignored their cancellation and are still running
	// OldestMessageAge is how long the oldest unfinished message has been in flight.
	OldestMessageAge time.Duration
	// BlockingEventID is the failing event that holds up most other messages, or "". Blocked counts the fetched
	// messages that wait for it.
	BlockingEventID string
	Blocked         int64
	// Standby means that the worker waits to become the active one. See [SingleActive].
	Standby bool
}

type counters struct {
	received, applied, duplicates, failures, deadLettered, parked, reconnects, brokerErrors, skipped, paused, abandoned atomic.Int64
}

func (c *counters) count(a *Attempt) {
	switch {
	case a.Failed:
		c.failures.Add(1)
	case a.Result.Applied:
		c.applied.Add(1)
	case a.Result.Replayed:
		c.duplicates.Add(1)
	}
}

// Stats returns the current metrics. It is safe to call during Run.
func (c *Consumer) Stats() Stats {
	s := &c.stats
	stats := Stats{
		Received: s.received.Load(), Applied: s.applied.Load(), Duplicates: s.duplicates.Load(), Failures: s.failures.Load(),
		DeadLettered: s.deadLettered.Load(), Parked: s.parked.Load(), Reconnects: s.reconnects.Load(),
		BrokerErrors: s.brokerErrors.Load(), Skipped: s.skipped.Load(), Paused: s.paused.Load(), Abandoned: s.abandoned.Load(),
	}
	if l := c.running.Load(); l != nil {
		stats.Standby = l.standby.Load()
		for _, sub := range l.subscribers {
			sub.window.addGauges(&stats)
		}
	}
	return stats
}
