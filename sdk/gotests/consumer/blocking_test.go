package consumer_test

import (
	"testing"
	"time"
)

// The event "bad" keeps failing, and blocks the later messages of its order key. The stats and the
// log name it. Once an operator completes it, its followers run without waiting for its next retry.
func TestBlockingEventIsReportedAndUnblocksOnceCompleted(t *testing.T) {
	for name, c := range map[string]struct {
		concurrency, followers int   // followers: the later messages with the same order key
		blocked                int64 // the followers that the worker has fetched
		takenBack              bool  // the broker revokes the messages and delivers them again
	}{
		"many followers":     {concurrency: 16, followers: 300, blocked: 300},
		"taken back":         {concurrency: 16, followers: 300, blocked: 300, takenBack: true},
		"concurrency of one": {concurrency: 1, followers: 3},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.Concurrency = c.concurrency
				r.failHandlerFor("bad", forever, errHandler)
				r.sendKeyed("k", "bad")
				r.sendKeyed("k", numberedIDs("e", c.followers)...)
				revoked := make(chan struct{})
				r.broker.revoked = revoked
				if r.start(); c.takenBack { // the next delivery waits without calling the handler
					elapse(3 * time.Minute)
					r.broker.update(func(s *brokerState) { s.revoked = nil })
					close(revoked)
					elapse(time.Millisecond)
					r.sendKeyed("k", append([]string{"bad"}, numberedIDs("e", c.followers)...)...)
				}
				elapse(5 * time.Minute)
				s := r.consumer.Stats()
				if s.BlockingEventID != "bad" || s.Blocked != c.blocked || r.countLogLines("event_id=bad", "followers=", "claims resolve --unfinished") == 0 {
					r.Fatalf("stats %+v, log %q; want bad named as blocking %d messages, with the command to resolve it", s, r.logLines, c.blocked)
				}
				r.recordCompleted("bad")
				elapse(6 * time.Second)
				r.wantEffects(numberedIDs("e", c.followers)...)
				if s = r.consumer.Stats(); s.BlockingEventID != "" {
					r.Errorf("stats = %+v, want no blocking event", s)
				}
			})
		})
	}
}
