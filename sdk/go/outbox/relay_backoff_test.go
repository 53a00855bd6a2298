package outbox

import (
	"fmt"
	"testing"
	"time"
)

func TestSuspendedTopicsAreBoundedAndExpire(t *testing.T) {
	t.Parallel()
	b, now := topicBreaker{delayMin: time.Second}, time.Now()
	for range 2 {
		for i := range 2 * suspendedMax {
			b.record([]Message{{Event: Event{Topic: fmt.Sprint(now, i)}}}, []error{ErrUnavailable}, now.Add(-time.Hour), now)
		}
		if got := b.suspended(now); len(got) != suspendedMax {
			t.Errorf("%d topics are suspended, want %d", len(got), suspendedMax)
		}
		if now = now.Add(pauseMax); b.suspended(now) != nil {
			t.Error("a suspension outlasts the longest pause")
		}
	}
}
