package warifu_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Both claims time out, as on a dead connection. The first one's retry then waits on the server,
// so no response shows that the server is healthy before the second one times out. The client must
// still retry it rather than fail open, which would run an event that another worker holds.
func TestWaitingClaimsOnOneDeadConnectionDoNotFailOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := warifutest.NewServer(t)
		server.Clock.Run()
		server.Consumer("orders", warifutest.Policy{FailOpen: true, Lease: time.Hour})
		holder, client := server.Client(), server.Client(warifu.WithFailurePolicy(warifu.FailOpen))
		events := []warifu.Event{{Consumer: "orders", ID: "a"}, {Consumer: "orders", ID: "b"}}
		for _, e := range events {
			if _, err := holder.Claim(t.Context(), e); err != nil {
				t.Fatal(err)
			}
		}
		server.Slow(len(events), time.Minute, warifutest.CallClaim)
		var claims sync.WaitGroup
		for _, e := range events {
			claims.Go(func() {
				if c, err := client.Claim(t.Context(), e, warifu.WithWait(10*time.Second)); err != nil || c.Decision != warifu.InProgress {
					t.Errorf("%s: Claim = %v, %v; want InProgress", e.ID, c.Decision, err)
				}
			})
			time.Sleep(2 * time.Second)
		}
		claims.Wait()
	})
}
