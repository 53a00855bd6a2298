package consumer

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A message that sleeps through its full backoff cannot help to reopen the circuit, so the
// other messages would use up their attempts during the outage.
func TestNoBackoffIfThePauseEndsRightAfterAFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCircuit(&Config{RetryDelay: time.Second})
		j := &job{subscriber: &subscriber{loop: &loop{circuit: c}}, Delivery: Delivery{}}
		outage := errors.New("outage")
		c.failed(&history{start: 2}, "a", outage, false)
		c.failed(&history{start: 3}, "b", outage, false)
		c.failed(&j.history, "c", outage, false)
		c.succeeded(1, time.Time{})
		start := time.Now()
		j.awaitProbe(t.Context(), time.Minute)
		if waited := time.Since(start); waited != 0 {
			t.Errorf("waited %v after the pause had ended", waited)
		}
	})
}
