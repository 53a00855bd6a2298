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
	Attempt  uint32    // the number of the latest grant, which shows that no crash came after it
	AtFault  bool      // see Input.AtFault
}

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

// yielded returns the schedule of a run that has met another attempt. The time from began to next counts
// towards the period.
func (s Schedule) yielded(began, next time.Time) Schedule {
	s.Since = s.Since.Add(overdue(began.Sub(s.Next)))
	s.Next = next
	return s
}

// credited returns the schedule of a message that had failed for d in earlier deliveries. It skips the
// costly runs that were due in that time, but for the last one.
func (s Schedule) credited(p *Policy, d time.Duration, now time.Time) Schedule {
	s.Since, s.Next = s.Since.Add(-d), s.Next.Add(-d)
	s.Failures = max(s.Failures, p.MaxAttempts)
	for s.Costly > 0 && s.Costly < p.MaxAttempts-1 && p.costlyRunAt(s.Costly) <= now.Sub(s.Since) {
		s.Costly++
		s.Next = s.Since.Add(p.costlyRunAt(s.Costly))
	}
	if s.Next.Before(now) {
		s.Next = now
	}
	return s
}

func (s Schedule) exhausted(p *Policy, now time.Time) bool {
	return s.Costly >= p.MaxAttempts || s.Failures >= p.MaxAttempts && now.Sub(s.Since) >= p.RetryPeriod
}

// Encode returns the text to append to the identity header. sdk/vectors/README.md defines it.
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
	return fmt.Sprintf("&retry=%d.%d.%d.%d.%d.%d", since, s.Next.UnixMilli(), s.Failures, s.Costly, s.Attempt, atFault)
}

// DecodeSchedule reads an identity header. It limits the times, which come from another machine's clock.
func DecodeSchedule(header string, now time.Time, period time.Duration) (s Schedule) {
	fields, _ := url.ParseQuery(header) // identity.Decode reports an invalid header
	var since, next int64
	_, err := fmt.Sscanf(fields.Get("retry"), "%d.%d.%d.%d.%d.%t", &since, &next, &s.Failures, &s.Costly, &s.Attempt, &s.AtFault)
	if err != nil || min(since, next, int64(s.Failures), int64(s.Costly)) < 0 {
		return Schedule{}
	}
	s.Next = now.Add(min(time.UnixMilli(next).Sub(now), period))
	if since > 0 {
		s.Since = now.Add(min(time.UnixMilli(since).Sub(now), 0))
	}
	return s
}
