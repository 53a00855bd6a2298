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

// The outage starts a second into the request and outlasts its 30 s lease, or nearly so. The client
// retries throughout. The policies differ in whether an expired lease allows another attempt (REGRANT)
// or not (HOLD), and whether requests pass during an outage (FAIL_OPEN). Under each, the service runs once.
func TestSlowRequestRunsOnceDespiteAStoreOutage(t *testing.T) {
	t.Parallel()
	const s = time.Second
	policies := map[string]warifutest.Policy{"REGRANT": {}, "HOLD": {Hold: true}, "FAIL_OPEN": {FailOpen: true}}
	for name, c := range map[string]struct{ serviceTime, outage, wait, retryEvery time.Duration }{
		"ends after the response":  {serviceTime: 33 * s, outage: 34 * s, retryEvery: time.Minute},
		"ends minutes later":       {serviceTime: 33 * s, outage: 200 * s, retryEvery: 3 * s},
		"ends before the response": {serviceTime: 90 * s, outage: 34 * s, retryEvery: s},
		"with retries that wait":   {serviceTime: 90 * s, outage: 28*s + s/2, wait: 30 * s, retryEvery: s},
	} {
		for policyName, policy := range policies {
			t.Run(name+"/"+policyName, func(t *testing.T) {
				t.Parallel()
				app := func(w http.ResponseWriter, r *http.Request) { time.Sleep(c.serviceTime); respondOK(w, r) }
				runOnVirtualTime(t, policy, func(config *Config) { config.Routes[0].Wait = c.wait }, app, func(r *virtualFixture) {
					var requests sync.WaitGroup
					requests.Go(func() { r.pay() })
					time.Sleep(s)
					time.AfterFunc(c.outage, r.warifu.StoreOutage().End)
					for end := time.Now().Add(max(c.serviceTime, c.outage) + 30*s); time.Now().Before(end); time.Sleep(c.retryEvery) {
						requests.Go(func() { r.pay() })
					}
					requests.Wait()
					r.wantResponseAndRuns(r.pay(), "200 ok", 1)
				})
			})
		}
	}
}

// Connecting takes 4 s, and the 2 s lease cannot be extended. The service must see no request.
func TestRequestIsNotSentAfterItsLeaseIsLost(t *testing.T) {
	t.Parallel()
	slowDial := func(c *Config) {
		dial := c.Dial
		c.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			time.Sleep(4 * time.Second)
			return dial(ctx, network, address)
		}
	}
	runOnVirtualTime(t, warifutest.Policy{Lease: 2 * time.Second}, slowDial, respondOK, func(r *virtualFixture) {
		r.warifu.Unavailable(1000, warifutest.CallExtend) // the next 1,000 calls fail
		got := r.pay()
		time.Sleep(5 * time.Second)
		r.wantResponseAndRuns(got, "502 upstream-unreachable", 0)
	})
}
