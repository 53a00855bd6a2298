package reliability_test

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Crash tests run the test binary as a worker process, which handles one delivery with the SDK and can
// kill itself at a chosen point. This file has both that process and the test's handle on it.

// workerConfig describes the one delivery that a worker process handles.
type workerConfig struct {
	URL, Key        string
	Consumer, Event string
	Take            int // how many items the handler takes from Stock
	Lease, Wait     time.Duration
	Stock           stock
	DieAt           string // one of the crash points below
	Pause           bool   // after the effect, wait for a line on stdin and for the loss of the lease
}

// Crash points of a worker.
const (
	afterClaim      = "after claim"
	afterEffect     = "after effect"
	afterCompletion = "after completion"
	noCrash         = ""
)

// workerReport is a line of a worker's standard output.
type workerReport struct {
	Kind     string // one of the constants below
	Decision string // once done
	Number   uint32 // of the attempt, in a granted report
	Fence    int64
	Takeover string
	Body     string
	Accepted bool
	Applied  bool
	Cause    string // why the handler's context ended
	Error    string
}

// What a worker reports.
const (
	reportGranted = "granted"
	reportPaused  = "paused"
	reportDone    = "done"
)

func printReport(r workerReport) {
	line, err := json.Marshal(r)
	if err != nil {
		panic(err)
	}
	if _, err := os.Stdout.Write(append(line, '\n')); err != nil {
		panic(err)
	}
}

// runWorker is the main function of a worker process. It handles one delivery with the SDK.
func runWorker(text string) int {
	var o workerConfig
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return exitCodeFor(err)
	}
	c, err := warifu.New(o.URL, warifu.WithAPIKey(o.Key))
	if err != nil {
		return exitCodeFor(err)
	}
	content := sha256.Sum256(fmt.Appendf(nil, "take %d", o.Take))
	e := warifu.Event{Consumer: o.Consumer, ID: o.Event, Digests: []warifu.Digest{{Scheme: "sha256/take.v1", Value: content[:]}}}
	result, err := c.Do(context.Background(), e, o.handle, warifu.WithLease(o.Lease), warifu.WithWait(o.Wait))
	o.dieIfAt(afterCompletion)
	done := workerReport{
		Kind: reportDone, Decision: decisionOf(&result, err), Body: string(result.Body),
		Accepted: result.Accepted, Applied: result.Applied,
	}
	if err != nil {
		done.Error = err.Error()
	}
	printReport(done)
	return 0
}

func (o *workerConfig) handle(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
	printReport(workerReport{Kind: reportGranted, Number: g.Attempt, Fence: g.Fence, Takeover: g.Takeover.String()})
	o.dieIfAt(afterClaim)
	left, err := o.Stock.take(o.Take, fmt.Sprintf("attempt %d, fence %d", g.Attempt, g.Fence))
	if err != nil {
		return warifu.Completion{}, err
	}
	o.dieIfAt(afterEffect)
	if o.Pause {
		printReport(workerReport{Kind: reportPaused})
		if _, err := bufio.NewReader(os.Stdin).ReadString('\n'); err != nil {
			return warifu.Completion{}, err
		}
		<-ctx.Done()
		printReport(workerReport{Kind: reportPaused, Cause: context.Cause(ctx).Error()})
	}
	return warifu.Completion{Body: fmt.Appendf(nil, "took %d, left %d, attempt %d", o.Take, left, g.Attempt)}, nil
}

// dieIfAt sends SIGKILL to this process if it is at its crash point.
func (o *workerConfig) dieIfAt(at string) {
	if o.DieAt != at {
		return
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
		panic(err)
	}
	select {}
}

func decisionOf(r *warifu.Result, err error) string {
	for decision, sentinel := range map[string]error{
		"IN_PROGRESS": warifu.ErrInProgress, "MISMATCH": warifu.ErrMismatch, "IN_DOUBT": warifu.ErrInDoubt,
		"STALE": warifu.ErrStale,
	} {
		if errors.Is(err, sentinel) {
			return decision
		}
	}
	switch {
	case err != nil:
		return "ERROR"
	case r.Replayed:
		return "DUPLICATE"
	}
	return "GRANTED"
}

// worker is a worker process as its test sees it.
type worker struct {
	*subprocess.Process
	t     *testing.T
	stdin io.WriteCloser
	read  int // bytes of standard output
}

func startWorker(t *testing.T, o workerConfig) *worker {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(o)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Env = subprocess.Environ(workerEnv + "=" + string(text))
	stdin, err := cmd.StdinPipe()
	noError(t, err)
	return &worker{Process: subprocess.MustStart(t, cmd), t: t, stdin: stdin}
}

// next returns the worker's next report, or false once it has exited.
func (w *worker) next() (workerReport, bool) {
	w.t.Helper()
	poll.Eventually(w.t, "a worker's report", func() bool { return w.Exited() || strings.Contains(w.Stdout()[w.read:], "\n") })
	line, _, found := strings.Cut(w.Stdout()[w.read:], "\n")
	if !found {
		return workerReport{}, false
	}
	w.read += len(line) + 1
	var r workerReport
	if err := json.Unmarshal([]byte(line), &r); err != nil {
		w.t.Fatalf("invalid worker report %q: %v", line, err)
	}
	return r, true
}

// await returns the next report, which must be of the given kind.
func (w *worker) await(what string) workerReport {
	w.t.Helper()
	r, ok := w.next()
	if !ok || r.Kind != what {
		w.t.Fatalf("worker report = %+v, want kind %q", r, what)
	}
	return r
}

// delivery is the outcome of one worker process.
type delivery struct {
	granted *workerReport // nil: the handler did not run
	done    *workerReport // nil: the worker died before it reported
}

// finish reads the worker's reports until it exits.
func (w *worker) finish() delivery {
	w.t.Helper()
	var d delivery
	for r, ok := w.next(); ok; r, ok = w.next() {
		switch r.Kind {
		case reportGranted:
			d.granted = &r
		case reportDone:
			d.done = &r
		default:
			w.t.Fatalf("unexpected worker report %+v", r)
		}
	}
	if killed := wasKilled(w.Process); (w.ExitCode() != 0 && !killed) || killed != (d.done == nil) {
		w.t.Fatalf("the worker exited with %v after %+v; want either a kill, or a final report and code 0", w.State(), d)
	}
	return d
}

// decision is GRANTED if the handler ran, and otherwise the worker's final decision.
func (d delivery) decision() string {
	if d.granted != nil {
		return "GRANTED"
	}
	return d.done.Decision
}
