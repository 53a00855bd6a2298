package consumer_test

import (
	"context"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// The watchdog logs only a few unfinished messages. The 100 older ones that wait for a retry must
// not crowd out the hung handler.
func TestHungHandlerIsLoggedBeforeOlderMessagesThatWait(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.MaxAttempts, r.cfg.RetryDelay, r.cfg.MaxPause = 100, time.Minute, -1
		r.beforeEffect = func(ctx context.Context, m *consumer.Message) error {
			if m.ID == "hung" {
				<-ctx.Done()
			}
			return warifu.Retryable(errHandler)
		}
		r.send(numberedIDs("e", 100)...)
		r.start()
		elapse(2 * time.Second)
		r.send("hung")
		elapse(35 * time.Second)
		if n := r.countLogLines("still unfinished", "event_id=hung"); n != 1 {
			r.Errorf("%d warnings name the hung handler, want 1", n)
		}
	})
}
