package warifutest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// A consumer that fails open runs its handler unprotected, without a grant, during an outage. The
// client reconciles the run with the server afterwards. A finding would report a conflict.
//
// The test never moves the server's clock. The run carries the client's time, which the server
// must not treat as being in the future.
func TestUnprotectedRunIsRecordedAfterTheOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		srv := warifutest.NewServer(t)
		srv.Consumer("billing", warifutest.Policy{FailOpen: true})
		reconciled := make(chan warifu.Reconciled, 2)
		c := srv.Client(warifu.WithReconciled(func(r warifu.Reconciled) { reconciled <- r }))
		if _, err := c.Policy(t.Context(), "billing"); err != nil {
			t.Fatal(err)
		}
		down := srv.Unavailable(0)
		r, err := c.Do(t.Context(), warifu.Event{Consumer: "billing", ID: "42"}, returnBodyOnce)
		if err != nil || !r.Unprotected || !r.Accepted {
			t.Fatalf("Do = %+v, %v; want an accepted, unprotected run", r, err)
		}
		time.Sleep(time.Minute)
		down.End()
		time.Sleep(time.Minute)
		if len(reconciled) != 1 {
			t.Fatalf("%d runs were reconciled, want 1; stats: %+v", len(reconciled), c.Unprotected())
		}
		if got := <-reconciled; got.Settlement != warifu.RunRecorded || got.FindingID != "" {
			t.Errorf("reconciliation = %+v, want RunRecorded without a finding", got)
		}
		if record := srv.Lookup("billing", "42"); record.State != warifu.StateCompleted || string(record.Stored.Body) != "once" {
			t.Errorf("record = %+v, want it completed with the handler's result", record)
		}
	})
}

func returnBodyOnce(context.Context, warifu.Grant) (warifu.Completion, error) {
	return warifu.Completion{Body: []byte("once")}, nil
}
