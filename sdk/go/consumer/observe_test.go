package consumer_test

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func (r *rig) observe(opts ...warifu.Option) {
	r.client = r.server.Client(append(opts, warifu.WithObserve(true), warifu.WithLogger(r.cfg.Logger))...)
	r.cfg.Handler = consumer.Service(r.client, r.handle)
}

func TestObservingRunsEveryMessage(t *testing.T) {
	run(t, func(r *rig) {
		r.observe()
		r.cfg.Digests = func(m *consumer.Message) ([]warifu.Digest, error) {
			switch m.ID {
			case "panics":
				panic("no digest")
			case "unavailable":
				return nil, consumer.Unavailable(errors.New("no schema"))
			}
			return nil, nil
		}
		r.send("a", "a", "", "", "", "", "panics", "unavailable")
		r.start()
		elapse(time.Second)
		r.wantEffects("", "", "", "", "a", "a", "panics", "unavailable")
		r.wantBroker(8, 8, 0)
		if got := r.client.Observed(); got != (warifu.ObserveStats{Recorded: 3, Duplicates: 1, Unusable: 6}) || r.logged("unusable") != 1 {
			r.Errorf("%+v, logged %d", got, r.logged("unusable"))
		}
	})
}

func TestObservingStartsWithoutWarifu(t *testing.T) {
	for name, fault := range map[string]func(*rig){
		"hung":    func(r *rig) { r.observe(); r.server.Slow(0, time.Hour, warifutest.CallPolicy, warifutest.CallClaim) },
		"bad key": func(r *rig) { r.observe(warifu.WithAPIKey("wrong")) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				fault(r)
				r.send("a", "b")
				r.start()
				elapse(2 * time.Second)
				r.wantBroker(2, 2, 0)
			})
		})
	}
}

func TestObservingRetriesAFailedHandlerWithoutDoubt(t *testing.T) {
	run(t, func(r *rig) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.observe()
		r.failing("", time.Second, errHandler)
		r.send("a", "")
		r.start()
		elapse(10 * time.Minute)
		r.wantEffects("", "a")
		r.wantDeadLetters(0)
	})
}

func TestObservingABatch(t *testing.T) {
	runInstance(t, warifutest.Policy{}, func(f *instance) {
		client := f.link.Client(warifu.WithObserve(true), warifu.WithLogger(slog.New(slog.DiscardHandler)))
		f.cfg.Handler, f.cfg.Concurrency = consumer.Service(client, f.handle), 1
		f.link.Slow(1, 300*time.Millisecond)
		f.invoke("a a / b/fail", nil, nil, nil, errBatchHandler)
		f.wantEffects("a", "a", "")
		if got := client.Observed(); got != (warifu.ObserveStats{Recorded: 1, Duplicates: 1, Unusable: 1}) {
			t.Errorf("before the process is frozen: %+v", got)
		}
	})
}
