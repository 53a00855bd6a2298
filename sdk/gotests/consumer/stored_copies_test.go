package consumer_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// Copies stay in a broker across upgrades. The oldest format has only these headers. They are
// literals, so that the test fails if a constant changes.
func TestCopiesWithoutAnIdentityHeaderStillRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Replay = true
		due := strconv.FormatInt(time.Now().Add(20*time.Second).UnixMilli(), 10)
		r.broker.parking <- consumer.Message{ID: "parked", Headers: map[string]string{
			"warifu-reason": "IN_DOUBT", "warifu-error": "in doubt", "warifu-topic": "orders", "warifu-retry-at": due,
		}}
		r.broker.dead = append(r.broker.dead, consumer.Message{ID: "dead", Headers: map[string]string{
			"warifu-reason": "HANDLER_FAILED", "warifu-error": "failed", "warifu-topic": "orders",
		}})
		r.start()
		elapse(10 * time.Second)
		r.wantEffects()
		elapse(time.Minute)
		r.wantEffects("parked")
		r.wantReplay(consumer.ReplayOptions{Reasons: []consumer.Reason{consumer.ReasonHandlerFailed}}, consumer.ReplayResult{Replayed: 1})
		r.wantEffects("dead", "parked")
	})
}
