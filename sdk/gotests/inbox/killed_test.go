package inbox_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// childTask is the environment variable that makes the test binary run one delivery.
const childTask = "WARIFU_INBOX_DELIVERY"

// delivery is what a process delivers, and where it stops to be killed.
type delivery struct {
	dbLocation
	ID, Item string
	Change   int64
	Stop     string
}

// The steps of a delivery that can be the last.
const (
	afterClaim  = "claimed"
	afterEffect = "effect made"
	afterCommit = "committed"
)

// child runs a delivery, prints each step, and blocks at the one where it is to be killed.
func child(ctx context.Context, task string, out io.Writer) int {
	var d delivery
	if err := json.Unmarshal([]byte(task), &d); err != nil {
		return 2
	}
	fatal := func(v ...any) {
		_, _ = fmt.Fprintln(os.Stderr, v...)
		os.Exit(1)
	}
	reached := func(step string) {
		_, _ = fmt.Fprintln(out, step)
		if step == d.Stop {
			time.Sleep(time.Hour) // until it is killed; the runtime would report a blocked channel as a deadlock
		}
	}
	s := d.open(ctx, fatal)
	in, err := inbox.New(s.cfg)
	if err != nil {
		fatal(err)
	}
	r, err := s.run(ctx, in, event(d.ID, d.Change), func(ctx context.Context, tx sqltx.Tx) (warifu.Completion, error) {
		reached(afterClaim)
		done, err := s.changeStock(ctx, tx, d.Item, d.Change)
		reached(afterEffect)
		return done, err
	})
	_, _ = fmt.Fprintf(out, "applied=%t ack=%t conflict=%t\n", r.Applied, r.Accepted, errors.Is(err, warifu.ErrMismatch))
	if err != nil && !errors.Is(err, warifu.ErrMismatch) {
		fatal(err)
	}
	reached(afterCommit)
	return 0
}

// deliverAndKill runs a delivery in a child process, sends it SIGKILL at d.Stop,
// and returns the lines that it printed.
func deliverAndKill(t *testing.T, d delivery) []string {
	t.Helper()
	task, err := json.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	cmd := subprocess.Command(os.Args[0])
	cmd.Env = append(cmd.Env, childTask+"="+string(task))
	p := subprocess.MustStart(t, cmd)
	p.MustAwaitOutput(t, "(?m)^"+regexp.QuoteMeta(d.Stop)+"\n")
	p.Kill()
	if status, ok := p.State().Sys().(syscall.WaitStatus); !ok || status.Signal() != syscall.SIGKILL {
		t.Fatalf("the process was not killed at %q: %v", d.Stop, p.State())
	}
	return strings.Split(strings.TrimSpace(p.Stdout()), "\n")
}

// The stock is 100, and E42 takes 3. After the kill and two redeliveries, 97 are
// left and there is one record.
func TestEffectHappensOnceWhereverTheWorkerIsKilled(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		stop              string
		quantity, record  int64 // right after the kill
		redeliveryApplies bool  // whether the first redelivery runs the handler
	}{
		{afterClaim, 100, 0, true},
		{afterEffect, 100, 0, true},
		{afterCommit, 97, 1, false},
	} {
		t.Run(c.stop, func(t *testing.T) {
			t.Parallel()
			forEachBackend(t, func(t *testing.T, s *stockDB) {
				t.Helper()
				deliverAndKill(t, delivery{s.dbLocation, "E42", "item", -3, c.stop})
				s.wantStockAndRecords(t, "item", c.quantity, c.record)
				in := s.newInbox(t, nil)
				for _, applied := range []bool{c.redeliveryApplies, false} {
					r, err := s.deliver(t.Context(), in, "E42", "item", -3)
					if err != nil || r.Applied != applied || r.Replayed == applied || !r.Accepted || string(r.Body) != "changed by -3" {
						t.Errorf("redelivery = %+v, %v, want accepted with the stored body and Applied = %t", r, err, applied)
					}
				}
				s.wantStockAndRecords(t, "item", 97, 1)
				s.checkConflictAndRejection(t, in)
			})
		})
	}
}

// checkConflictAndRejection delivers E42 with other content, and E43, which exceeds the stock.
func (s *stockDB) checkConflictAndRejection(t *testing.T, in *inbox.Inbox) {
	t.Helper()
	if r, err := s.deliver(t.Context(), in, "E42", "item", -4); !errors.Is(err, warifu.ErrMismatch) || r.Accepted || r.Body != nil {
		t.Errorf("E42 with other content = %+v, %v, want ErrMismatch and no body", r, err)
	}
	s.wantStockAndRecords(t, "item", 97, 1)
	for _, applied := range []bool{true, false} {
		r, err := s.deliver(t.Context(), in, "E43", "item", -200)
		refused, ok := errors.AsType[*warifu.RejectedError](err)
		if !ok || r.Applied != applied || !r.Accepted || string(refused.Stored.Body) != errOutOfStock.Error() {
			t.Errorf("E43 = %+v, %v, want an accepted out-of-stock rejection with Applied = %t", r, err, applied)
		}
	}
	s.wantStockAndRecords(t, "item", 97, 2)
}

// Each delivery is a process that is killed after its commit, before it could ack.
func TestDuplicatesAndConflictsAreDetectedAcrossCrashes(t *testing.T) {
	t.Parallel()
	forEachBackend(t, func(t *testing.T, s *stockDB) {
		t.Helper()
		for i, row := range []struct {
			id             string
			pieces         int64
			wantOutput     string
			total, records int64
		}{
			{"snack-7", 7, "applied=true ack=true conflict=false", 7, 1},
			{"snack-7", 7, "applied=false ack=true conflict=false", 7, 1},
			{"snack-7", 8, "applied=false ack=false conflict=true", 7, 1},
			{"snack-8", 7, "applied=true ack=true conflict=false", 14, 2},
		} {
			output := deliverAndKill(t, delivery{s.dbLocation, row.id, "snack", row.pieces, afterCommit})
			if got := output[len(output)-2]; got != row.wantOutput {
				t.Errorf("row %d printed %s, want %s", i+1, got, row.wantOutput)
			}
			s.wantStockAndRecords(t, "snack", row.total, row.records)
		}
	})
}
