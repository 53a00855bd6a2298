package reliability_test

import (
	"io"
	"reflect"
	"strings"
	"syscall"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
)

// pausedCase has a worker that was stopped between its effect and its completion, and the
// outcome of a second delivery after its lease expired. Each run takes 3 items from a stock of 100.
type pausedCase struct {
	*crashCase
	first  *worker
	second delivery
}

// pausePastLease stops the first worker with SIGSTOP, and delivers the event to a second worker.
func pausePastLease(t *testing.T, consumer string) *pausedCase {
	t.Helper()
	p := newHost(t).start()
	c := &crashCase{t: t, row: crashRow{consumer: consumer}, process: p, client: p.sdk(nil), stock: newStock(t), event: "sleepy"}
	config := c.workerConfig(3, expiringLease, noCrash)
	config.Pause = true
	first := startWorker(t, config)
	if g := first.await(reportGranted); g.Number != 1 {
		t.Fatalf("first grant = %+v, want attempt 1", g)
	}
	first.await(reportPaused)
	first.MustSignal(t, syscall.SIGSTOP)
	return &pausedCase{crashCase: c, first: first, second: startWorker(t, c.workerConfig(3, lastingLease, noCrash)).finish()}
}

// resumeFirst continues the first worker, and returns its final report.
func (p *pausedCase) resumeFirst() workerReport {
	p.t.Helper()
	p.first.MustSignal(p.t, syscall.SIGCONT)
	if _, err := io.WriteString(p.first.stdin, "go on\n"); err != nil {
		p.t.Fatal(err)
	}
	if r := p.first.await(reportPaused); !strings.Contains(r.Cause, warifu.ErrLeaseLost.Error()) {
		p.t.Errorf("cause of the handler's cancellation = %q, want ErrLeaseLost", r.Cause)
	}
	d := p.first.finish()
	if d.done == nil {
		p.t.Fatal("the first worker exited without a final report")
	}
	return *d.done
}

// requireReplay checks the stored result, its replay to a third delivery, and the number of effects.
func (p *pausedCase) requireReplay(attempt uint32, body string, effects int) {
	p.t.Helper()
	if rec := p.lookup(); rec.State != warifu.StateCompleted || rec.Attempt != attempt || string(rec.Stored.Body) != body {
		p.t.Errorf("record = %+v, want it completed by attempt %d with %q", rec, attempt, body)
	}
	third := startWorker(p.t, p.workerConfig(3, lastingLease, noCrash)).finish()
	if third.decision() != "DUPLICATE" || third.done.Body != body || !third.done.Accepted {
		p.t.Errorf("third delivery = %+v, want an accepted DUPLICATE with the stored result", third.done)
	}
	p.row.effects = effects
	p.checkStock()
}

// Under the policy REGRANT, the second worker takes over, and its result stays. A lease cannot undo
// the first worker's effect, so there are two, which leave 100 - 2×3 items.
func TestPausedWorkerIsStaleAfterATakeoverUnderRegrant(t *testing.T) {
	t.Parallel()
	p := pausePastLease(t, regrantConsumer)
	if g := p.second.granted; g == nil || g.Number != 2 || g.Takeover != "LEASE_LAPSED" || !p.second.done.Accepted {
		t.Fatalf("second delivery = %+v, want an accepted takeover as attempt 2", p.second)
	}
	before := p.lookup()
	if late := p.resumeFirst(); late.Decision != "STALE" || late.Accepted || !late.Applied {
		t.Errorf("late completion = %+v, want STALE: applied but not accepted", late)
	}
	if after := p.lookup(); !reflect.DeepEqual(before, after) {
		t.Errorf("the late completion changed %+v to %+v", before, after)
	}
	p.requireReplay(2, "took 3, left 94, attempt 2", 2)
}

// The policy HOLD allows no takeover, so claims get IN_DOUBT until the first worker completes.
func TestPausedWorkersLateCompletionResolvesDoubtUnderHold(t *testing.T) {
	t.Parallel()
	p := pausePastLease(t, holdConsumer)
	if p.second.decision() != "IN_DOUBT" || p.second.done.Accepted {
		t.Fatalf("second delivery = %+v, want IN_DOUBT and not accepted", p.second.done)
	}
	if rec := p.lookup(); rec.State != warifu.StateInDoubt {
		t.Errorf("record during the pause = %+v, want it in doubt", rec)
	}
	if late := p.resumeFirst(); late.Decision != "GRANTED" || !late.Accepted || !late.Applied {
		t.Errorf("late completion = %+v, want it applied and accepted", late)
	}
	p.requireReplay(1, "took 3, left 97, attempt 1", 1)
}
