package consumer

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"time"

	"github.com/warifu/warifu/internal/shutdown"
	warifu "github.com/warifu/warifu/sdk/go"
)

// A message that waits in place has no copy to carry its schedule. Each restart would begin its period
// anew, so frequent deploys would block its key for good. The worker therefore records a dummy event, a
// retry marker, for each slice of the period that has passed. A later delivery gets credit for the
// markers that it finds. Unlike a start time, they leave out outages and time without a worker.

// slicesPerPeriod is the number of markers in a retry period.
const slicesPerPeriod = 20

// recordFunc records an event without an effect. It returns the stored body, which is an earlier
// call's if there was one.
type recordFunc func(ctx context.Context, e warifu.Event, body []byte) ([]byte, error)

// markers is a job's progress through the retry markers of its event.
type markers struct {
	record recordFunc // nil if the handler has none
	count  int        // those that the schedule reflects
	began  time.Time  // when the job first failed
}

// beginMarkers follows each failure that counts. A schedule that the job has inherited already reflects
// the markers of its own time.
func (j *job) beginMarkers(record recordFunc) {
	if slice := j.retryPolicy().period / slicesPerPeriod; slice > 0 && j.markers.began.IsZero() {
		j.markers = markers{count: int(time.Since(j.schedule.since) / slice), began: time.Now()}
	}
	j.markers.record = record
}

// markerInterval returns how often the job records a marker, or 0 if it needs none. After an unknown
// outcome, even a message that may be parked waits in place for its lease.
func (j *job) markerInterval() time.Duration {
	if j.markers.record == nil || j.DeadLetters || j.schedule.since.IsZero() || j.mayPark() && (j.Parked || j.schedule.costly == 0) {
		return 0
	}
	return j.retryPolicy().period / slicesPerPeriod
}

// recordMarkers records the markers that are due, and advances the schedule by those of earlier
// deliveries. After an error, the next call tries again.
func (j *job) recordMarkers(ctx context.Context) {
	m, slice := &j.markers, j.markerInterval()
	for ; slice > 0 && m.count < slicesPerPeriod && time.Since(j.schedule.since) >= time.Duration(m.count+1)*slice; m.count++ {
		call, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
		id := fmt.Sprintf("warifu/retry/%x/%d", sha256.Sum256([]byte(j.identity.ID)), m.count+1)
		marker := warifu.Event{Consumer: j.cfg.Name, ID: id, Digests: j.identity.Digests, Time: j.identity.Time}
		stored, err := m.record(call, marker, strconv.AppendInt(nil, time.Now().UnixMilli(), 10))
		if cancel(); err != nil || ctx.Err() != nil {
			return
		}
		// A later marker is this job's own, or a duplicate's that covers the same time.
		if at, err := strconv.ParseInt(string(stored), 10, 64); err == nil && at < m.began.UnixMilli() {
			j.schedule = j.schedule.credited(j.retryPolicy(), slice, time.Now())
		}
	}
}

// awaitNextRun waits in place until the next run is due.
func (j *job) awaitNextRun(ctx context.Context) {
	for slice := j.markerInterval(); slice > 0 && time.Until(j.schedule.next) > slice && j.wait(ctx, slice, nil); {
		j.recordMarkers(ctx)
	}
	j.wait(ctx, time.Until(j.schedule.next), nil)
}
