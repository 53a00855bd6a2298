package consumer

import "sync/atomic"

// Stats is a snapshot of a consumer's metrics. InFlight and Paused are gauges; the
// other fields count since New.
type Stats struct {
	Received     int64 // deliveries, including each check of a parked message
	Applied      int64 // handler runs that finished
	Duplicates   int64 // deliveries that already had a stored result
	Failures     int64 // handler errors and panics
	DeadLettered int64
	Parked       int64 // messages moved from the source to the parking destination
	Reconnects   int64
	BrokerErrors int64 // failed keep-alives, acknowledgements, releases and copies
	InFlight     int64 // messages held now
	Paused       int64 // held messages that wait for Warifu or the inbox database
}

type counters struct {
	received, applied, duplicates, failures, deadLettered, parked, reconnects, brokerErrors, inFlight, paused atomic.Int64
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
	return Stats{
		Received: s.received.Load(), Applied: s.applied.Load(), Duplicates: s.duplicates.Load(), Failures: s.failures.Load(),
		DeadLettered: s.deadLettered.Load(), Parked: s.parked.Load(), Reconnects: s.reconnects.Load(),
		BrokerErrors: s.brokerErrors.Load(), InFlight: s.inFlight.Load(), Paused: s.paused.Load(),
	}
}
