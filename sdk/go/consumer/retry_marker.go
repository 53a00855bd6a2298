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
// anew, so frequent deploys would block its key for good. Once it has failed for a while, the worker
// therefore records a dummy event, the retry marker. Its result is the period's start, in Unix
// milliseconds.

// markerDivisor gives the fraction of the period for which a worker must itself see a message fail
// before it uses the marker. A message that only met a long outage thus still gets that much time.
const markerDivisor = 20

// recordFunc records an event without an effect. It returns the stored body, which is an earlier
// call's if there was one.
type recordFunc func(ctx context.Context, e warifu.Event, body []byte) ([]byte, error)

// adoptRetryMarker moves the start of the schedule back to that of an earlier delivery.
func (j *job) adoptRetryMarker(ctx context.Context, record recordFunc) {
	lead := j.retryPolicy().period / markerDivisor
	if record == nil || j.marked || j.DeadLetters || lead == 0 || j.mayPark() || j.schedule.since.IsZero() || time.Since(j.schedule.since) < lead {
		return
	}
	ctx, cancel := shutdown.FromContext(ctx).Detach(ctx, bookkeepingTimeout)
	defer cancel()
	stored, err := record(ctx, warifu.Event{
		Consumer: j.cfg.Name, ID: fmt.Sprintf("warifu/retry/%x", sha256.Sum256([]byte(j.identity.ID))), Digests: j.identity.Digests, Time: j.identity.Time,
	}, strconv.AppendInt(nil, j.schedule.since.UnixMilli(), 10))
	j.marked = err == nil // otherwise the next failure tries again
	if since, err := strconv.ParseInt(string(stored), 10, 64); err == nil && since < j.schedule.since.UnixMilli() {
		j.schedule.since = time.UnixMilli(since)
	}
}
