package warifutest_test

import (
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Behind a load balancer, a frozen server times out every call in flight, but the retries reach
// another server. The client must retry them all rather than fail open, which would run the events
// without deduplication.
func TestSimultaneousTimeoutsAreRetriedWithoutFailingOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const calls = 40 // the retry budget alone pays for 5 retries after timeouts
		server := warifutest.NewServer(t)
		server.Clock.Run()
		server.Consumer("orders", warifutest.Policy{FailOpen: true})
		client := server.Client()
		if _, err := client.Policy(t.Context(), "orders"); err != nil {
			t.Fatal(err)
		}
		server.Slow(calls, time.Hour, warifutest.CallClaim)
		var claims sync.WaitGroup
		for i := range calls {
			claims.Go(func() {
				// A claim that may wait has its own request.
				c, err := client.Claim(t.Context(), warifu.Event{Consumer: "orders", ID: strconv.Itoa(i)}, warifu.WithWait(time.Second))
				if err != nil || c.Decision != warifu.Granted {
					t.Errorf("claim %d = %s, %v; want Granted", i, c.Decision, err)
				}
			})
		}
		claims.Wait()
	})
}
