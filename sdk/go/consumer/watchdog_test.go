package consumer_test

import (
	"context"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

func TestHungHandlerIsLoggedBeforeOlderMessagesThatWait(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.MaxAttempts, r.cfg.RetryDelay, r.cfg.MaxPause = 100, time.Minute, -1
		r.before = func(ctx context.Context, m *consumer.Message) error {
			if m.ID == "hung" {
				<-ctx.Done()
			}
			return warifu.Retryable(errHandler)
		}
		r.send(numbered("e", 100)...)
		r.start()
		elapse(2 * time.Second)
		r.send("hung")
		elapse(35 * time.Second)
		if n := r.logged("still unfinished", "event_id=hung"); n != 1 {
			r.Errorf("%d warnings name the hung handler", n)
		}
	})
}
