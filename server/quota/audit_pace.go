package quota

import "time"

// An urgent audit competes with claims for CPU time. Counting a record costs up to a sixth of
// claiming one, so a pace that follows the rate of claims keeps the audit's share that small.

const (
	// After each step, an urgent audit sleeps at least urgentDelayFactor times the step's duration.
	urgentDelayFactor = 3
	// From busyClaimRate claims per second, an urgent audit reads busyRecordsPerClaim records for each
	// claim, and at least busyRecordRateMin per second.
	busyClaimRate       = 1000
	busyRecordsPerClaim = 0.25
	busyRecordRateMin   = 2000
	// claimRateWindow is long enough to span several large batches.
	claimRateWindow = 250 * time.Millisecond
)

// auditStep describes one store call of an audit.
type auditStep struct {
	took    time.Duration
	read    int // records
	counted int // those of them that were claimed before the cutoff
}

// urgentDelay returns the pause after a step, given this server's claims per second.
func (s auditStep) urgentDelay(claimRate float64) time.Duration {
	delay := urgentDelayFactor * s.took
	if claimRate >= busyClaimRate {
		// The scan also passes newer records. If they all delayed it, a tenant could grow faster than
		// it is read. This way, growth at most doubles the sum of these pauses.
		records := min(s.read, 2*s.counted)
		seconds := float64(records) / max(busyRecordsPerClaim*claimRate, busyRecordRateMin)
		delay = max(delay, time.Duration(seconds*float64(time.Second))-s.took)
	}
	return min(delay, stepDelayMax)
}

// rateMeter turns readings of a counter into its recent rate.
type rateMeter struct {
	at        time.Duration
	count     int64
	perSecond float64
}

func (m *rateMeter) read(now time.Duration, count int64) (perSecond float64) {
	if elapsed := now - m.at; elapsed >= claimRateWindow {
		*m = rateMeter{now, count, float64(count-m.count) / elapsed.Seconds()}
	}
	return m.perSecond
}
