package mitm_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/storage/sqlstore/mitm"
)

// A trip is one round trip to the database. The Late fault delays it until its client has
// disconnected. Proxy.Late waits for such trips and returns how many were executed.
func TestLateTripRunsAfterItsClientGivesUp(t *testing.T) {
	t.Parallel()
	for name, insert := range insertModes {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			conn := r.connect()
			if _, err := insert(r.ctx, r, conn, 1); err != nil {
				t.Fatal(err)
			}
			r.injectFault(r.table, mitm.Fault{Kind: mitm.Late})
			ctx, giveUp := context.WithCancel(r.ctx)
			done := make(chan error, 1)
			go func() {
				_, err := insert(ctx, r, conn, 2)
				done <- err
			}()
			if err := r.awaitTrips(func(tr mitm.Trip) bool { return len(tr.SQL) > 0 }, 2); err != nil {
				t.Fatal(err)
			}
			r.wantRowCount(2, 0) // no row with ID 2 exists while the client waits
			giveUp()
			if err := <-done; !errors.Is(err, context.Canceled) {
				t.Errorf("client error = %v, want context.Canceled", err)
			}
			n, err := r.proxy.Late(r.ctx)
			if n != 1 || err != nil {
				t.Errorf("Late = %d, %v; want 1 executed trip", n, err)
			}
			r.wantRowCount(2, 1)
			r.wantConnAlive(conn, false, "") // giving up closed the connection
			if name != "batch" {
				return
			}
			if got := r.proxy.Stats().Cancels; got != 1 {
				t.Errorf("%d cancels, want the one of the client", got)
			}
		})
	}
}

// awaitTrips polls until n trips match. The proxy has no signal for a trip's arrival.
func (r *fixture) awaitTrips(match func(mitm.Trip) bool, n int) error {
	for r.proxy.Count(match) < n {
		if err := r.ctx.Err(); err != nil {
			return err
		}
	}
	return nil
}

// The map gives the statement that is delayed, and the number of committed rows with ID 7.
func TestLateTripPersistsATransactionOnlyIfItIsTheCommit(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{"values (8": 0, "commit": 1} {
		t.Run(text, func(t *testing.T) {
			r := newFixture(t)
			conn := r.connect()
			ctx, giveUp := context.WithCancel(r.ctx)
			r.injectFault(text, mitm.Fault{Kind: mitm.Late})
			done := make(chan error, 1)
			go func() {
				for _, sql := range []string{"begin", "insert into " + r.table + " values (7)", "insert into " + r.table + " values (8)", "commit"} {
					if _, err := conn.Exec(ctx, sql); err != nil {
						done <- err
						return
					}
				}
				done <- nil
			}()
			err := r.awaitTrips(func(tr mitm.Trip) bool { return len(tr.SQL) == 1 && strings.Contains(tr.SQL[0], text) }, 1)
			giveUp()
			if err := errors.Join(err, <-done); !errors.Is(err, context.Canceled) {
				t.Errorf("client error = %v, want context.Canceled", err)
			}
			if n, err := r.proxy.Late(r.ctx); n != 1 || err != nil {
				t.Errorf("Late = %d, %v; want 1 executed trip", n, err)
			}
			r.wantRowCount(7, want)
		})
	}
}

// The data of a late COPY is lost with its client, so the COPY runs and fails.
func TestLateCopyInsertsNothing(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	ctx, giveUp := context.WithCancel(r.ctx)
	r.injectFault("copy ", mitm.Fault{Kind: mitm.Late})
	done := make(chan error, 1)
	go func() {
		_, err := conn.CopyFrom(ctx, pgx.Identifier{r.table}, []string{"id"}, pgx.CopyFromRows([][]any{{1}}))
		done <- err
	}()
	err := r.awaitTrips(func(tr mitm.Trip) bool { return len(tr.SQL) == 1 }, 1)
	giveUp()
	// pgx reports a closed socket if the cancellation interrupts its write of the data.
	if err := errors.Join(err, <-done); !errors.Is(err, context.Canceled) && !errors.Is(err, net.ErrClosed) {
		t.Errorf("client error = %v, want context.Canceled or a closed socket", err)
	}
	if n, err := r.proxy.Late(r.ctx); n != 1 || err != nil {
		t.Errorf("Late = %d, %v; want 1 executed trip", n, err)
	}
	r.wantRowCount(1, 0)
}

// A trip that Count reports may still turn out to be late, so Late waits for its decision.
func TestLateWaitsForDecide(t *testing.T) {
	decided := make(chan struct{})
	r := newFixture(t, func(c *mitm.Config) {
		c.Decide = func(mitm.Trip) mitm.Fault {
			<-decided
			return mitm.Fault{}
		}
	})
	conn := r.connect()
	done := make(chan error, 1)
	go func() {
		_, err := conn.Exec(r.ctx, "select 1")
		done <- err
	}()
	awaitErr := r.awaitTrips(func(mitm.Trip) bool { return true }, 1)
	canceled, cancel := context.WithCancel(r.ctx)
	cancel()
	if _, err := r.proxy.Late(canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("Late did not wait: %v", err)
	}
	close(decided)
	if n, err := r.proxy.Late(r.ctx); n != 0 || err != nil {
		t.Errorf("Late = %d, %v; want no executed trips", n, err)
	}
	if err := errors.Join(awaitErr, <-done); err != nil {
		t.Error(err)
	}
}

// Cut closes all of the proxy's connections, so the delayed trips can no longer be executed.
func TestLateReportsTripsThatWereCutOff(t *testing.T) {
	const clients = 8
	r := newFixture(t, func(c *mitm.Config) {
		c.Decide = func(mitm.Trip) mitm.Fault { return mitm.Fault{Kind: mitm.Late} }
	})
	done := make(chan error, clients)
	for range clients {
		conn := r.connect()
		go func() {
			_, err := conn.Exec(r.ctx, "insert into "+r.table+" values (7)")
			done <- err
		}()
	}
	if err := r.awaitTrips(func(mitm.Trip) bool { return true }, clients); err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(r.ctx)
	cancel()
	if _, err := r.proxy.Late(canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("Late did not wait: %v", err)
	}
	r.proxy.Cut()
	for range clients {
		if err := <-done; sqlState(err) != "dropped" {
			t.Errorf("client error = %v, want a dropped connection", err)
		}
	}
	if n, err := r.proxy.Late(r.ctx); n != 0 || err == nil {
		t.Errorf("%d executed, error %v; want none and an error", n, err)
	}
	r.wantRowCount(7, 0)
}

// The TwiceLate fault forwards a trip normally and saves it for Redeliver, which must prepare the
// trip's statements again on the new connection.
func TestRedeliverRepeatsATripOnceOnANewConnection(t *testing.T) {
	t.Parallel()
	for name, insert := range insertModes {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			conn := r.connect("search_path=public", "application_name=first")
			if _, err := insert(r.ctx, r, conn, 1); err != nil {
				t.Fatal(err)
			}
			r.injectFault(r.table, mitm.Fault{Kind: mitm.TwiceLate})
			if seen, err := insert(r.ctx, r, conn, 2); seen != 1 || err != nil {
				t.Fatalf("read %d rows, %v; want 1", seen, err)
			}
			r.wantFaultInjected()
			if err := conn.Close(r.ctx); err != nil {
				t.Fatal(err)
			}
			r.wantRowCount(2, 1)
			if n, err := r.proxy.Redeliver(r.ctx); n != 1 || err != nil {
				t.Errorf("Redeliver = %d, %v; want 1", n, err)
			}
			r.wantRowCount(2, 2)
			if n, err := r.proxy.Redeliver(r.ctx); n != 0 || err != nil {
				t.Errorf("second Redeliver = %d, %v; want 0", n, err)
			}
			r.wantRowCount(2, 2)
		})
	}
}

// The proxy must prepare the statement only once on the new connection.
func TestRedeliverRepeatsABatchThatBindsAStatementTwice(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	send := func() {
		var b pgx.Batch
		b.Queue("insert into "+r.table+" values ($1)", 5)
		b.Queue("insert into "+r.table+" values ($1)", 5)
		if err := conn.SendBatch(r.ctx, &b).Close(); err != nil {
			t.Fatal(err)
		}
	}
	send()
	r.injectFault(r.table, mitm.Fault{Kind: mitm.TwiceLate})
	send()
	if n, err := r.proxy.Redeliver(r.ctx); n != 1 || err != nil {
		t.Errorf("Redeliver = %d, %v; want 1", n, err)
	}
	r.wantRowCount(5, 6) // two sends and one redelivery each insert ID 5 twice
}

func TestRedeliverIgnoresSQLErrorsButReportsFailedDelivery(t *testing.T) {
	r := newFixture(t)
	conn := r.connect()
	if _, err := conn.Exec(r.ctx, "alter table "+r.table+" add primary key (id)"); err != nil {
		t.Fatal(err)
	}
	r.injectFault("values", mitm.Fault{Kind: mitm.TwiceLate})
	if _, err := conn.Exec(r.ctx, "insert into "+r.table+" values (1)"); err != nil {
		t.Fatal(err)
	}
	if n, err := r.proxy.Redeliver(r.ctx); n != 1 || err != nil {
		t.Errorf("Redeliver = %d, %v; want 1 despite the unique violation", n, err)
	}
	r.wantRowCount(1, 1)
	r.injectFault("values", mitm.Fault{Kind: mitm.TwiceLate})
	if _, err := conn.Exec(r.ctx, "insert into "+r.table+" values (2)"); err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(r.ctx)
	cancel()
	if n, err := r.proxy.Redeliver(canceled); n != 0 || err == nil {
		t.Errorf("Redeliver with a canceled context = %d, %v; want 0 and an error", n, err)
	}
}

func TestHeldTripWaitsForReleaseWithoutBlockingOthers(t *testing.T) {
	r := newFixture(t)
	slow, fast := r.connect(), r.connect()
	r.injectFault("values (1)", mitm.Fault{Kind: mitm.Hold})
	done := make(chan error, 1)
	go func() {
		_, err := slow.Exec(r.ctx, "insert into "+r.table+" values (1)")
		done <- err
	}()
	if err := r.proxy.Held(r.ctx, 1); err != nil {
		t.Fatal(err)
	}
	if _, err := fast.Exec(r.ctx, "insert into "+r.table+" values (2)"); err != nil {
		t.Fatal(err)
	}
	r.wantRowCount(1, 0)
	r.wantRowCount(2, 1)
	r.proxy.Release()
	if err := <-done; err != nil {
		t.Error(err)
	}
	r.wantRowCount(1, 1)
	// Release frees only the trips that were held when it was called.
	r.injectFault("values (3)", mitm.Fault{Kind: mitm.Hold})
	go func() {
		_, err := slow.Exec(r.ctx, "insert into "+r.table+" values (3)")
		done <- err
	}()
	if err := r.proxy.Held(r.ctx, 1); err != nil {
		t.Fatal(err)
	}
	r.proxy.Cut()
	if err := <-done; sqlState(err) != "dropped" {
		t.Errorf("held trip after Cut: err = %v, want a dropped connection", err)
	}
	r.wantRowCount(3, 0)
	r.proxy.Release()
}
