package warifutest_test

import (
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestRedeliveryAfterAnUnansweredClaim(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		takeover bool
		delay    time.Duration
		want     warifu.Decision
	}{
		"live lease": {false, time.Second, warifu.Granted},
		"in doubt":   {false, time.Hour, warifu.Granted},
		"takeover":   {true, time.Second, warifu.InProgress},
	} {
		srv := warifutest.NewServer(t)
		srv.Consumer("inventory", warifutest.Policy{Hold: !tt.takeover})
		c := srv.Client(warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))
		if tt.takeover {
			if _, err := c.Claim(t.Context(), order("o")); err != nil {
				t.Fatal(err)
			}
			srv.Clock.Advance(time.Hour)
		}
		srv.LoseReplies(1)
		if _, err := c.Claim(t.Context(), order("o")); !errors.Is(err, warifu.ErrOutcomeUnknown) {
			t.Fatal(err)
		}
		srv.Clock.Advance(tt.delay)
		if claim, err := c.Claim(t.Context(), order("o")); claim.Decision != tt.want {
			t.Errorf("%s: got %v, %v; want %v", name, claim.Decision, err, tt.want)
		}
	}
}
