package mitm

// A trip is one round trip through the proxy: the messages that a client sends to the database
// before it waits for a reply. tripsMax limits how many trips are recorded for Proxy.Count.
const tripsMax = 1 << 18

// pgxPing is the statement that a pgx pool sends before it reuses a connection that was idle for a
// second. Counting it would make Stats.Trips depend on timing.
const pgxPing = "-- ping"

// Stats holds the counters since Reset.
type Stats struct {
	Connections int // clients that sent a StartupMessage
	Cancels     int // CancelRequests
	Asked       int // calls of Config.Decide
	Trips       int // trips with a statement to execute, regardless of faults
	Forwarded   int // trips that reached the database; one that a fault sends twice counts once
}

// Stats returns the counters.
func (p *Proxy) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.stats
}

// Trips returns Stats.Trips, which excludes pings and trips that only prepare statements.
func (p *Proxy) Trips() int { return p.Stats().Trips }

// Count returns the number of matching trips since Reset, including those that execute nothing.
// Only the first 262144 are recorded.
func (p *Proxy) Count(match func(Trip) bool) int {
	p.mu.Lock()
	trips := p.mu.trips // only ever appended to
	p.mu.Unlock()
	n := 0
	for _, t := range trips {
		if match(t) {
			n++
		}
	}
	return n
}

// Reset clears the counters and the trips recorded for Count and Redeliver, and restarts Trip.Index
// at zero. Proxy.Late still waits for any delayed trips that are in progress.
func (p *Proxy) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.stats = Stats{}
	p.mu.trips = nil
	p.mu.deferred = deferredTrips{pending: p.mu.deferred.pending}
}

func (p *Proxy) count(update func(*Stats)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	update(&p.mu.stats)
}

// connected counts a connection and gives it its number.
func (p *Proxy) connected() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.stats.Connections++
	p.mu.connCount++
	return p.mu.connCount - 1
}

// decide records a trip and returns the fault that Config.Decide chooses for it.
func (p *Proxy) decide(t *Trip) Fault {
	p.mu.Lock()
	t.Index = p.mu.stats.Asked
	p.mu.stats.Asked++
	if len(t.SQL) > 0 && t.SQL[0] != pgxPing {
		p.mu.stats.Trips++
	}
	if len(p.mu.trips) < tripsMax {
		p.mu.trips = append(p.mu.trips, *t)
	}
	// Proxy.Late waits for pending trips, which a fault will deliver late or twice. Count this trip
	// as pending until its fault is known, because a test may call Late as soon as Decide sees the
	// trip.
	p.mu.deferred.pending++
	p.mu.Unlock()
	f := p.config.Decide(*t)
	if f.Kind != Late && f.Kind != Twice {
		p.mu.Lock()
		p.mu.deferred.pending--
		p.broadcastLocked()
		p.mu.Unlock()
	}
	return f
}
