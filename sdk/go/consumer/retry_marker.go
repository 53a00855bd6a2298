package consumer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/warifu/warifu/internal/shutdown"
	warifu "github.com/warifu/warifu/sdk/go"
)

// A message that waits in place has no copy to carry its schedule. Each restart would begin its period
// anew, so frequent deploys would block its key for good. The worker therefore records numbered dummy
// events, the retry markers. Each says how much of the period has passed. A later delivery reads them up
// to the first free number, and continues from there. Unlike a start time, they leave out outages and
// time without a worker.

const (
	// The interval between a job's markers doubles from the first of these fractions of the period to the
	// second. A job that ends at any later moment has recorded at least half of its time.
	markerDivisorFirst = 320
	markerDivisorLast  = 20
	markersMax         = 1000
)

// recordFunc records an event without an effect. It returns the stored body, which is an earlier
// call's if there was one.
type recordFunc func(ctx context.Context, e warifu.Event, body []byte) ([]byte, error)

// markers is a job's progress through the retry markers of its event.
type markers struct {
	record recordFunc // nil if the handler has none
	count  int        // those that the job has read or recorded
	began  time.Time  // when the job first failed
	// inherited is the part of the period that passed in earlier deliveries. The next marker is due when
	// the job has added own to it.
	inherited, own time.Duration
}

// beginMarkers follows each failure that counts.
func (j *job) beginMarkers(record recordFunc) {
	if j.markers.began.IsZero() {
		j.markers = markers{began: time.Now(), inherited: time.Since(j.schedule.since), own: j.retryPolicy().period / markerDivisorFirst}
	}
	j.markers.record = record
}

// untilMarker returns the time until the next marker is due, and false if the job needs none. After an
// unknown outcome, even a message that may be parked waits in place for its lease.
func (j *job) untilMarker() (time.Duration, bool) {
	m := &j.markers
	carried := j.DeadLetters || j.mayPark() && (j.Parked || j.schedule.costly == 0)
	needed := m.record != nil && m.own > 0 && m.count < markersMax && !carried && m.inherited+m.own <= j.retryPolicy().period
	return m.inherited + m.own - time.Since(j.schedule.since), needed
}

// recordMarker records a marker if one is due. It advances the schedule by those of earlier deliveries.
func (j *job) recordMarker(ctx context.Context) {
	if wait, needed := j.untilMarker(); !needed || wait > 0 {
		return
	}
	m, policy := &j.markers, j.retryPolicy()
	for m.count < markersMax && ctx.Err() == nil {
		at, elapsed, err := j.exchangeMarker(ctx, m.count+1)
		if err != nil {
			j.log().WarnContext(ctx, "warifu: a retry marker was not recorded", "error", err)
			break
		}
		if m.count++; !at.Before(m.began.Truncate(time.Millisecond)) {
			break // it is this job's own, or a duplicate's that covers the same time
		}
		if credit := min(elapsed, policy.period) - m.inherited; credit > 0 {
			j.schedule, m.inherited = j.schedule.credited(policy, credit, time.Now()), m.inherited+credit
		}
	}
	own := time.Since(j.schedule.since) - m.inherited
	m.own = own + min(max(own, policy.period/markerDivisorFirst), policy.period/markerDivisorLast)
}

// exchangeMarker records a marker, and returns the content of whichever call was first.
func (j *job) exchangeMarker(ctx context.Context, number int) (at time.Time, elapsed time.Duration, _ error) {
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	id := fmt.Sprintf("warifu/retry/%x/%d", sha256.Sum256([]byte(j.identity.ID)), number)
	marker := warifu.Event{Consumer: j.cfg.Name, ID: id, Digests: j.identity.Digests, Time: j.identity.Time}
	atMs, elapsedMs := time.Now().UnixMilli(), time.Since(j.schedule.since).Milliseconds()
	stored, err := j.markers.record(ctx, marker, fmt.Appendf(nil, "%d.%d", atMs, elapsedMs))
	_, _ = fmt.Sscanf(string(stored), "%d.%d", &atMs, &elapsedMs) // a marker without a body counts as the job's own
	return time.UnixMilli(atMs), time.Duration(elapsedMs) * time.Millisecond, err
}

// awaitNextRun waits in place until the next run is due.
func (j *job) awaitNextRun(ctx context.Context) {
	for wait, needed := j.untilMarker(); needed && wait < time.Until(j.schedule.next) && j.wait(ctx, wait, nil); wait, needed = j.untilMarker() {
		j.recordMarker(ctx)
	}
	j.wait(ctx, time.Until(j.schedule.next), nil)
}
