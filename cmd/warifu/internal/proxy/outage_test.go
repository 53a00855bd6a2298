package proxy

import (
	"context"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestOutageDuringASlowRequest(t *testing.T) {
	t.Parallel()
	const s = time.Second
	policies := map[string]warifutest.Policy{"REGRANT": {}, "HOLD": {Hold: true}, "FAIL_OPEN": {FailOpen: true}}
	for name, c := range map[string]struct{ work, outage, wait, retryEvery time.Duration }{
		"ends after the response":  {work: 33 * s, outage: 34 * s, retryEvery: time.Minute},
		"ends minutes later":       {work: 33 * s, outage: 200 * s, retryEvery: 3 * s},
		"ends before the response": {work: 90 * s, outage: 34 * s, retryEvery: s},
		"with retries that wait":   {work: 90 * s, outage: 28*s + s/2, wait: 30 * s, retryEvery: s},
	} {
		for policyName, policy := range policies {
			t.Run(name+"/"+policyName, func(t *testing.T) {
				t.Parallel()
				app := func(w http.ResponseWriter, r *http.Request) { time.Sleep(c.work); ok(w, r) }
				runVirtual(t, policy, func(config *Config) { config.Routes[0].Wait = c.wait }, app, func(r *virtualRig) {
					var requests sync.WaitGroup
					requests.Go(func() { r.pay() })
					time.Sleep(s)
					time.AfterFunc(c.outage, r.warifu.StoreOutage().End)
					for end := time.Now().Add(max(c.work, c.outage) + 30*s); time.Now().Before(end); time.Sleep(c.retryEvery) {
						requests.Go(func() { r.pay() })
					}
					requests.Wait()
					r.want(r.pay(), "200 ok", 1)
				})
			})
		}
	}
}

func TestRequestIsNotSentAfterItsLeaseIsLost(t *testing.T) {
	t.Parallel()
	slowDial := func(c *Config) {
		dial := c.Dial
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			time.Sleep(4 * time.Second)
			return dial(ctx, network, address)
		}
	}
	runVirtual(t, warifutest.Policy{Lease: 2 * time.Second}, slowDial, ok, func(r *virtualRig) {
		r.warifu.Unavailable(1000, warifutest.CallExtend)
		got := r.pay()
		time.Sleep(5 * time.Second)
		r.want(got, "502 upstream-unreachable", 0)
	})
}
