package reliability_test

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	// expiringLease is for attempts whose lease the test waits out. It is twice the minimum,
	// so that a slow reply on a busy machine does not make it expire.
	expiringLease = 2 * time.Second
	// lastingLease is for attempts whose lease must not expire.
	lastingLease = 5 * time.Minute
	// waitForExpiry is how long a claim waits at the server for an earlier lease to expire.
	waitForExpiry = 30 * time.Second
)

// crashRow is what the contract specifies when a worker dies at a given point, and its event
// is then delivered twice more. The consumer determines the policy for an expired lease. REGRANT
// lets the next attempt take over. HOLD refuses it with IN_DOUBT, until an operator decides.
type crashRow struct {
	consumer, dieAt string
	decisions       []string // of the three deliveries
	attempts        uint32   // total number of grants
	effects         int      // how often the stock was reduced
	takeover        string   // of the last grant
	final           warifu.State
}

func crashTable() []crashRow {
	ranOnce := []string{"GRANTED", "DUPLICATE", "DUPLICATE"}
	takenOver := []string{"GRANTED", "GRANTED", "DUPLICATE"}
	inDoubt := []string{"GRANTED", "IN_DOUBT", "IN_DOUBT"}
	return []crashRow{
		// consumer, dieAt, decisions, attempts, effects, takeover, final
		{regrantConsumer, noCrash, ranOnce, 1, 1, "NONE", warifu.StateCompleted},
		{regrantConsumer, afterClaim, takenOver, 2, 1, "LEASE_LAPSED", warifu.StateCompleted},
		// REGRANT repeats the effect here, as documented: the server cannot know that it
		// happened. The takeover warns the second handler that it may have.
		{regrantConsumer, afterEffect, takenOver, 2, 2, "LEASE_LAPSED", warifu.StateCompleted},
		{regrantConsumer, afterCompletion, ranOnce, 1, 1, "NONE", warifu.StateCompleted},
		{holdConsumer, noCrash, ranOnce, 1, 1, "NONE", warifu.StateCompleted},
		{holdConsumer, afterClaim, inDoubt, 1, 0, "NONE", warifu.StateInDoubt},
		{holdConsumer, afterEffect, inDoubt, 1, 1, "NONE", warifu.StateInDoubt},
		{holdConsumer, afterCompletion, ranOnce, 1, 1, "NONE", warifu.StateCompleted},
	}
}

// A handler takes 3 items from a stock of 100, and its process is killed. The test checks
// decisions, attempts and effects separately, and logs them as a table.
func TestWorkerCrashOutcomeFollowsLeaseLossPolicy(t *testing.T) {
	t.Parallel()
	p := newHost(t).start()
	rows := crashTable()
	lines := make([]string, len(rows))
	t.Cleanup(func() { // when the last row is done
		t.Logf("3 of %d are taken; the worker dies; two redeliveries; then the same ID with 4\n%s\n%s", stockStart,
			fmt.Sprintf(crashLine, "policy", "dies", "decisions", "attempts", "effects", "left", "state", "with 4"), strings.Join(lines, "\n"))
	})
	for i, row := range rows {
		t.Run(fmt.Sprint(row.consumer, " ", cmp.Or(row.dieAt, "no crash")), func(t *testing.T) {
			t.Parallel()
			c := &crashCase{t: t, row: row, process: p, client: p.sdk(nil), stock: newStock(t), event: fmt.Sprint("order-", i)}
			lines[i] = c.run()
		})
	}
}

const crashLine = "%-8v %-17v %-30v %-9v %-8v %-5v %-10v %v"

type crashCase struct {
	t       *testing.T
	row     crashRow
	process *process
	client  *warifu.Client
	stock   stock
	event   string
}

func (c *crashCase) workerConfig(take int, lease time.Duration, dieAt string) workerConfig {
	return workerConfig{
		URL: c.process.url, Key: c.process.key, Consumer: c.row.consumer, Event: c.event, Take: take,
		Lease: lease, Wait: waitForExpiry, Stock: c.stock, DieAt: dieAt,
	}
}

// run executes the row, and returns its line of the logged table.
func (c *crashCase) run() string {
	c.t.Helper()
	first := c.workerConfig(3, expiringLease, c.row.dieAt)
	if c.row.dieAt == noCrash {
		first.Lease = lastingLease
	}
	deliveries := []delivery{
		startWorker(c.t, first).finish(),
		startWorker(c.t, c.workerConfig(3, lastingLease, noCrash)).finish(),
		startWorker(c.t, c.workerConfig(3, lastingLease, noCrash)).finish(),
	}
	before := c.lookup()
	c.check(deliveries, &before)
	reused := c.checkIDReuse(&before)
	var decisions []string
	for _, d := range deliveries {
		decisions = append(decisions, d.decision())
	}
	left, effects := c.stock.read(c.t)
	return fmt.Sprintf(crashLine, strings.ToUpper(c.row.consumer), cmp.Or(c.row.dieAt, "no crash"), strings.Join(decisions, " "),
		before.Attempt, effects, left, before.State, reused)
}

func (c *crashCase) lookup() warifu.Record {
	c.t.Helper()
	rec, err := c.client.Lookup(c.t.Context(), c.row.consumer, c.event)
	if err != nil {
		c.t.Fatal(err)
	}
	return rec
}

// check compares the deliveries and the record with the row, and each replay with the stored result.
func (c *crashCase) check(deliveries []delivery, rec *warifu.Record) {
	c.t.Helper()
	grants := uint32(0)
	var fence int64
	for i, d := range deliveries {
		if d.decision() != c.row.decisions[i] {
			c.t.Errorf("delivery %d: %s, want %s; %+v", i+1, d.decision(), c.row.decisions[i], d.done)
		}
		if g := d.granted; g != nil {
			grants++
			if g.Number != grants || g.Fence <= fence {
				c.t.Errorf("delivery %d: attempt %d with fence %d, want the attempt after %d with a fence above %d", i+1, g.Number, g.Fence, grants-1, fence)
			}
			fence = g.Fence
		}
		if d.done == nil {
			continue
		}
		if want := c.row.decisions[i] != "IN_DOUBT"; d.done.Accepted != want || d.done.Applied != (d.granted != nil) {
			c.t.Errorf("delivery %d: accepted %v, applied %v; want accepted unless in doubt, and applied only if granted: %+v", i+1, d.done.Accepted, d.done.Applied, d.done)
		}
		if c.row.decisions[i] == "DUPLICATE" && d.done.Body != string(rec.Stored.Body) {
			c.t.Errorf("delivery %d: replayed %q, want the stored %q", i+1, d.done.Body, rec.Stored.Body)
		}
	}
	if grants != c.row.attempts || rec.Attempt != grants || rec.Fence != fence || rec.State != c.row.final || rec.Takeover.String() != c.row.takeover {
		c.t.Errorf("%d grants, last fence %d, record %+v; want %+v", grants, fence, rec, c.row)
	}
	wantBody := ""
	if rec.State == warifu.StateCompleted {
		wantBody = fmt.Sprintf("took 3, left %d, attempt %d", stockStart-3*c.row.effects, c.row.attempts)
	}
	if string(rec.Stored.Body) != wantBody {
		c.t.Errorf("stored result = %q, want %q", rec.Stored.Body, wantBody)
	}
	c.checkStock()
}

// checkStock compares the number of effects and the items left with the row.
func (c *crashCase) checkStock() {
	c.t.Helper()
	if left, effects := c.stock.read(c.t); effects != c.row.effects || left != stockStart-3*c.row.effects {
		c.t.Errorf("%d effects and %d left, want %d and %d", effects, left, c.row.effects, stockStart-3*c.row.effects)
	}
}

// checkIDReuse delivers different content under the same event ID. It must get MISMATCH and
// change nothing. It returns the decision.
func (c *crashCase) checkIDReuse(before *warifu.Record) string {
	c.t.Helper()
	d := startWorker(c.t, c.workerConfig(4, lastingLease, noCrash)).finish()
	if d.decision() != "MISMATCH" || d.done.Accepted || d.done.Body != "" {
		c.t.Errorf("same event ID with different content: %s, %+v; want MISMATCH without a result", d.decision(), d.done)
	}
	if after := c.lookup(); !reflect.DeepEqual(*before, after) {
		c.t.Errorf("a mismatch changed the record from %+v to %+v", *before, after)
	}
	c.checkStock()
	return d.decision()
}
