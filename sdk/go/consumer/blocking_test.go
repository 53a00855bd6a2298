package consumer_test

import (
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

func TestBlockingEventIsNamedAndItsWaitEndsOnceItIsCompleted(t *testing.T) {
	for name, c := range map[string]struct {
		concurrency, followers int
		blocked                int64
	}{
		"many followers":     {concurrency: 16, followers: 300, blocked: 300},
		"concurrency of one": {concurrency: 1, followers: 3},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.Concurrency = c.concurrency
				r.failing("bad", forever, warifu.Retryable(errHandler))
				r.sendKeyed("k", "bad")
				r.sendKeyed("k", numbered("e", c.followers)...)
				r.start()
				elapse(3 * time.Minute)
				s := r.consumer.Stats()
				if s.BlockingEventID != "bad" || s.Blocked != c.blocked || r.logged("event_id=bad", "followers=", "claims resolve --unfinished") != 1 {
					r.Fatalf("stats %+v; log %q", s, r.lines)
				}
				r.record("bad")
				elapse(6 * time.Second)
				r.wantEffects(numbered("e", c.followers)...)
				if s = r.consumer.Stats(); s.BlockingEventID != "" {
					r.Errorf("stats %+v", s)
				}
			})
		})
	}
}
