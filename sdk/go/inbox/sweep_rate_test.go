//go:build !race

package inbox_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

func TestRunSweeperKeepsUpByDefault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		f := &fakeSweepDB{expired: 60 * 20_000} // a minute of 20,000 events per second
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := in.RunSweeper(ctx, sqltx.Postgres(f)); err != nil || f.expired != 0 {
			t.Errorf("%d expired records are left after 10s, %v, want 0", f.expired, err)
		}
	})
}
