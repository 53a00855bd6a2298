package delivery

import (
	"fmt"
	"net/url"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A few quick attempts cannot tell a bad message from a database restart. With a retry period,
// the loop therefore gives a message up only after it has failed for that long.

const (
	// RetryDelayMax limits the backoff after a failure, and the delay that a server can ask for.
	RetryDelayMax = time.Minute
	// The backoff may exceed RetryDelayMax, up to this fraction of the time since the first failure.
	elapsedDivisor  = 15
	latenessIgnored = time.Second
)

// Schedule is the state of a message's retries. It outlasts a delivery.
type Schedule struct {
	Since    time.Time // the first failure that counts, plus the time by which runs were overdue
	Next     time.Time // when the next run is due
	Failures int       // those that count
	Costly   int       // those whose runs MaxAttempts limits; see Input.Costly
	Attempt  uint32    // the grant that failed last, which workers of release 0.2.0 need to rule out a crash
	AtFault  bool      // see Input.AtFault
	// OnRecord means that the event's record has the schedule, or will once a save is resent. The record
	// is then the authority, and this is a cache.
	OnRecord bool
}

// limitsCostlyRuns reports whether costly failures count even during an outage, since each may repeat an effect. Without a
// period to spread them over, a brief outage would use them all up.
func (p *Policy) limitsCostlyRuns() bool { return p.RetryPeriod > 0 }

// costlyRunAt returns how far into the period a run comes after this many costly failures. Each comes four
// times as late as the one before, and the last one ends the period.
func (p *Policy) costlyRunAt(failures int) time.Duration {
	return p.RetryPeriod >> (2 * min(max(p.MaxAttempts-1-failures, 0), 32))
}

// overdue returns how much of a run's lateness extends the period. An outage or a missing worker must not use it up.
func overdue(late time.Duration) time.Duration {
	if late > latenessIgnored {
		return late
	}
	return 0
}

// failed returns the schedule after a failure that counts. jitter is in [0, 1).
func (s Schedule) failed(p *Policy, f failure, now time.Time, jitter float64) Schedule {
	s.Failures++
	if s.Since.IsZero() {
		s.Since = now
	} else {
		s.Since = s.Since.Add(overdue(f.late))
	}
	elapsed, limit := now.Sub(s.Since), max(p.RetryDelay, RetryDelayMax)
	if p.RetryPeriod > 0 {
		limit = max(limit, elapsed/elapsedDivisor)
	}
	delay := backoff.EqualJitter(p.RetryDelay, limit, s.Failures-1, jitter)
	if left := p.RetryPeriod - elapsed; left > 0 {
		delay = min(delay, left)
	}
	if f.costly {
		s.Costly++
		delay = max(delay, p.costlyRunAt(s.Costly)-elapsed)
	}
	s.Next = now.Add(delay)
	return s
}

func (s Schedule) exhausted(p *Policy, now time.Time) bool {
	return s.Costly >= p.MaxAttempts || s.Failures >= p.MaxAttempts && now.Sub(s.Since) >= p.RetryPeriod
}

// Encode returns the text to append to the identity header, which is also the note of a save. sdk/vectors/README.md defines it.
func (s Schedule) Encode() string {
	if s.Next.IsZero() {
		return ""
	}
	var since, atFault int64
	if s.AtFault {
		atFault = 1
	}
	if !s.Since.IsZero() {
		since = s.Since.UnixMilli()
	}
	text := fmt.Sprintf("&retry=%d.%d.%d.%d.%d.%d", since, s.Next.UnixMilli(), s.Failures, s.Costly, s.Attempt, atFault)
	if s.OnRecord {
		text += "&saved=1"
	}
	return text
}

// DecodeSchedule reads an identity header. It limits the times, which come from another machine's clock.
func DecodeSchedule(header string, now time.Time, period time.Duration) (s Schedule) {
	fields, _ := url.ParseQuery(header) // identity.Decode reports an invalid header
	var since, next int64
	_, err := fmt.Sscanf(fields.Get("retry"), "%d.%d.%d.%d.%d.%t", &since, &next, &s.Failures, &s.Costly, &s.Attempt, &s.AtFault)
	if err != nil || min(since, next, int64(s.Failures), int64(s.Costly)) < 0 {
		return Schedule{}
	}
	s.OnRecord = fields.Get("saved") == "1"
	s.Next = now.Add(min(time.UnixMilli(next).Sub(now), period))
	if since > 0 {
		s.Since = now.Add(min(time.UnixMilli(since).Sub(now), 0))
	}
	return s
}
