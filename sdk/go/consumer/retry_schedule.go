package consumer

import (
	"fmt"
	"net/url"
	"time"

	"github.com/warifu/warifu/internal/backoff"
)

// A few quick attempts cannot tell a bad message from a database restart. With Config.RetryPeriod,
// the loop therefore gives a message up only after it has failed for that long.

const (
	retryPeriodDefault = time.Hour
	// holdDelayMax is the longest wait for which the loop holds a message that it could park.
	holdDelayMax = 16 * time.Second
	// The backoff may exceed retryDelayMax, up to this fraction of the time since the first failure.
	elapsedDivisor  = 15
	latenessIgnored = time.Second
	// retryField is the field of HeaderIdentity that carries a schedule.
	retryField = "retry"
	// interruptedMax bounds the schedules that the loop keeps for messages that the broker took back.
	interruptedMax = waitingMax
)

// schedule is the state of a message's retries. It outlasts a delivery.
type schedule struct {
	since    time.Time // the first failure that counts, plus the time by which runs were overdue
	next     time.Time // when the next run is due
	failures int       // those that count
	// costly counts the failures whose runs MaxAttempts limits: they may have had an effect, or they
	// held a slot until a time limit.
	costly  int
	attempt uint32 // the number of the latest grant, which shows that no crash came after it
	atFault bool   // see history
}

// retryPolicy is the part of a Config that a schedule follows.
type retryPolicy struct {
	period      time.Duration // 0: only the number of failures matters
	delay       time.Duration
	maxAttempts int
}

// costlyRunAt returns how far into the period a run comes after this many costly failures. Each comes four
// times as late as the one before, and the last one ends the period.
func (p retryPolicy) costlyRunAt(failures int) time.Duration {
	return p.period >> (2 * min(max(p.maxAttempts-1-failures, 0), 32))
}

// failed returns the schedule after a failure that counts, of a run from start until now. jitter is
// in [0, 1).
func (s schedule) failed(p retryPolicy, costly bool, start, now time.Time, jitter float64) schedule {
	if s.failures++; s.since.IsZero() {
		s.since = now
	} else if late := start.Sub(s.next); late > latenessIgnored {
		s.since = s.since.Add(late) // an outage or a missing worker must not use up the period
	}
	elapsed, limit := now.Sub(s.since), max(p.delay, retryDelayMax)
	if p.period > 0 {
		limit = max(limit, elapsed/elapsedDivisor)
	}
	delay := backoff.EqualJitter(p.delay, limit, s.failures-1, jitter)
	if left := p.period - elapsed; left > 0 {
		delay = min(delay, left)
	}
	if costly {
		s.costly++
		delay = max(delay, p.costlyRunAt(s.costly)-elapsed)
	}
	s.next = now.Add(delay)
	return s
}

// credited returns the schedule of a message that had failed for d in earlier deliveries. It skips the
// costly runs that were due in that time, but for the last one.
func (s schedule) credited(p retryPolicy, d time.Duration, now time.Time) schedule {
	s.since, s.next, s.failures = s.since.Add(-d), s.next.Add(-d), max(s.failures, p.maxAttempts)
	for s.costly > 0 && s.costly < p.maxAttempts-1 && p.costlyRunAt(s.costly) <= now.Sub(s.since) {
		s.costly++
		s.next = s.since.Add(p.costlyRunAt(s.costly))
	}
	if s.next.Before(now) {
		s.next = now
	}
	return s
}

func (s schedule) exhausted(p retryPolicy, now time.Time) bool {
	return s.costly >= p.maxAttempts || s.failures >= p.maxAttempts && now.Sub(s.since) >= p.period
}

// encode returns the text to append to HeaderIdentity. sdk/vectors/README.md defines it.
func (s schedule) encode() string {
	if s.next.IsZero() {
		return ""
	}
	var since, atFault int64
	if s.atFault {
		atFault = 1
	}
	if !s.since.IsZero() {
		since = s.since.UnixMilli()
	}
	return fmt.Sprintf("&%s=%d.%d.%d.%d.%d.%d", retryField, since, s.next.UnixMilli(), s.failures, s.costly, s.attempt, atFault)
}

// decodeSchedule reads a HeaderIdentity. It limits the times, which come from another machine's clock.
func decodeSchedule(header string, now time.Time, period time.Duration) (s schedule) {
	fields, _ := url.ParseQuery(header) // identity.Decode reports an invalid header
	var since, next int64
	_, err := fmt.Sscanf(fields.Get(retryField), "%d.%d.%d.%d.%d.%t", &since, &next, &s.failures, &s.costly, &s.attempt, &s.atFault)
	if err != nil || min(since, next, int64(s.failures), int64(s.costly)) < 0 {
		return schedule{}
	}
	if s.next = now.Add(min(time.UnixMilli(next).Sub(now), period)); since > 0 {
		s.since = now.Add(min(time.UnixMilli(since).Sub(now), 0))
	}
	return s
}
