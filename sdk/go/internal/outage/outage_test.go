package outage

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// worker runs one trace of sdk/vectors/consumer/outage.txt.
type worker struct {
	policy Policy
	state  State
	now    time.Time
	tick   int64            // orders the starts and ends of runs
	trails map[string]Trail // each message's history of failures
	starts map[string]int64 // the tick at which each current run started
}

// set applies one field of a trace line, such as "now=5s".
func (w *worker) set(t *testing.T, word string, in *Input, trail *Trail) {
	t.Helper()
	name, value, _ := strings.Cut(word, "=")
	d, _ := time.ParseDuration(value)
	switch name {
	case "detect":
		w.policy.Detect = value == "true"
	case "pause-max":
		w.policy.PauseMax = d
	case "now":
		w.now = time.Time{}.Add(d)
	case "unavailable":
		in.Unavailable = true
	case "timed-out":
		in.TimedOut = true
	case "outcome-unknown":
		in.OutcomeUnknown = true
	case "was-at-fault":
		trail.WasAtFault = true
	default:
		t.Fatalf("unknown field %q", word)
	}
}

// run starts or ends a handler's run, and returns the verdict in the trace's words. Messages with the
// same first letter are duplicates of one event.
func (w *worker) run(t *testing.T, message, end string, fields []string) string {
	t.Helper()
	w.tick++
	if w.starts[message] == 0 {
		w.starts[message] = w.tick
	}
	if end == "starts" {
		return ""
	}
	in, trail := Input{ID: message[:1], StartTick: w.starts[message], Tick: w.tick, Succeeded: end == "succeeds"}, w.trails[message]
	delete(w.starts, message)
	for _, word := range fields {
		w.set(t, word, &in, &trail)
	}
	in.Now = w.now
	w.state, trail = Step(w.policy, w.state, trail, in)
	w.trails[message] = trail
	result := "excused"
	switch {
	case in.Succeeded:
		result = "healthy"
	case trail.Counts:
		result = "counts"
	}
	if trail.AtFault {
		result += ", at-fault"
	}
	if w.state.Interval > 0 {
		result += fmt.Sprint(", paused ", w.state.Interval)
	}
	return result
}

// Step decides whether a handler's failure counts against its message, or is excused as part of an
// outage that pauses the worker. Each line of a trace is "message event fields -> expected result".
func TestStepClassifiesFailuresAsInTheSharedTraces(t *testing.T) {
	t.Parallel()
	data, err := os.ReadFile("../../testdata/vectors/consumer/outage.txt")
	if err != nil {
		t.Fatal(err)
	}
	var w worker
	for i, line := range strings.Split(string(data), "\n") {
		input, want, _ := strings.Cut(line, "-> ")
		switch words := strings.Fields(input); {
		case line == "", words[0] == "#":
		case words[0] == "trace:":
			w = worker{policy: Policy{Detect: true, RetryDelay: time.Second}, trails: map[string]Trail{}, starts: map[string]int64{}}
		case words[0] == "policy:":
			w.set(t, words[1], nil, nil)
		default:
			if got := w.run(t, words[0], words[1], words[2:]); got != want {
				t.Errorf("line %d: got %q, want %q", i+1, got, want)
			}
		}
	}
}
