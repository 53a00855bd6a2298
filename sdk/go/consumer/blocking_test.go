package consumer_test

import (
	"testing"
	"time"
)

func TestBlockingEventIsNamedAndItsWaitEndsOnceItIsCompleted(t *testing.T) {
	for name, c := range map[string]struct {
		concurrency, followers int
		blocked                int64
		takenBack              bool
	}{
		"many followers":     {concurrency: 16, followers: 300, blocked: 300},
		"taken back":         {concurrency: 16, followers: 300, blocked: 300, takenBack: true},
		"concurrency of one": {concurrency: 1, followers: 3},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.Concurrency = c.concurrency
				r.failing("bad", forever, errHandler)
				r.sendKeyed("k", "bad")
				r.sendKeyed("k", numbered("e", c.followers)...)
				revoked := make(chan struct{})
				r.broker.revoked = revoked
				if r.start(); c.takenBack { // the next delivery waits without calling the handler
					elapse(3 * time.Minute)
					r.broker.update(func(s *brokerState) { s.revoked = nil })
					close(revoked)
					elapse(time.Millisecond)
					r.sendKeyed("k", append([]string{"bad"}, numbered("e", c.followers)...)...)
				}
				elapse(5 * time.Minute)
				s := r.consumer.Stats()
				if s.BlockingEventID != "bad" || s.Blocked != c.blocked || r.logged("event_id=bad", "followers=", "claims resolve --unfinished") == 0 {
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
