package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A failed message is retried after a delay, or parked: set aside for an operator.
// Delays are in microseconds, and the lowest jitter halves them. Stored errors lose NUL
// and invalid UTF-8.
func TestPublishErrorAndAttemptDecideRetryOrParking(t *testing.T) {
	t.Parallel()
	p := retryPolicy{attemptsMax: 3, delayMin: time.Second, delayMax: time.Minute}
	broken := errors.New("no \x00 \xff")
	for _, c := range []struct {
		name    string
		attempt int
		err     error
		want    publishResult
	}{
		{"sent", 1, nil, publishResult{ID: "a", State: stateSent}},
		{"sent on a late attempt", 9, nil, publishResult{ID: "a", State: stateSent}},
		{"refused", 1, broken, publishResult{ID: "a", Delay: 500_000, Error: "no  "}},
		{"refused again", 2, broken, publishResult{ID: "a", Delay: 1_000_000, Error: "no  "}},
		{"the last attempt", 3, broken, publishResult{ID: "a", State: stateParked, Error: "no  "}},
		{"poison", 1, fmt.Errorf("bad: %w", ErrPoison), publishResult{ID: "a", State: stateParked, Error: "bad: " + ErrPoison.Error()}},
	} {
		if got := p.resultOf(&Message{Event: Event{ID: "a"}, Attempt: c.attempt}, c.err, time.Hour, 0); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
	if got := sanitizeError(strings.Repeat("ü", 1<<10)); len(got) > errorBytesMax {
		t.Errorf("sanitized error has %d bytes, want at most %d", len(got), errorBytesMax)
	}
}

func TestBackoffDoublesWithJitterUpToTheMaximum(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		attempt int
		random  float64
		want    time.Duration
	}{
		{1, 0, 500 * time.Millisecond}, {1, 0.5, 750 * time.Millisecond}, {3, 0, 2 * time.Second},
		{7, 0, 30 * time.Second}, {1000, 0, 30 * time.Second},
	} {
		if got := backoff.EqualJitter(time.Second, time.Minute, c.attempt-1, c.random); got != c.want {
			t.Errorf("attempt %d, random %v: delay = %v, want %v", c.attempt, c.random, got, c.want)
		}
	}
}

// A relay publishes a batch in consecutive waves, to keep each key in order. The
// messages' IDs are their indexes. Keyless messages all go in the first wave.
func TestEachWaveHasAtMostOneMessagePerKey(t *testing.T) {
	t.Parallel()
	var batch []Message
	for i, key := range strings.Split("a,b,,a,,a,c", ",") {
		batch = append(batch, Message{Event: Event{ID: fmt.Sprint(i), Key: key}})
	}
	var got []string
	for _, wave := range splitIntoWaves(batch) {
		ids := ""
		for _, m := range wave {
			ids += m.ID
		}
		got = append(got, ids)
	}
	if strings.Join(got, " ") != "01246 3 5" {
		t.Errorf("waves = %v, want [01246 3 5]", got)
	}
}

// The poll interval is 1s. The delay after an error starts at half of that, because of
// the lowest jitter, and doubles until a round succeeds.
func TestPacerPollsWhenIdleAndBacksOffAfterErrors(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken")
	var r roundPacer
	for i, step := range []struct {
		outcome roundOutcome
		err     error
		want    time.Duration
	}{
		{roundProgressed, nil, 0}, {roundIdle, nil, time.Second}, {roundBlocked, broken, time.Second / 2}, {roundProgressed, broken, time.Second},
		{roundIdle, broken, 2 * time.Second}, {roundIdle, nil, time.Second}, {roundIdle, broken, time.Second / 2},
	} {
		if got := r.next(step.outcome, step.err, time.Second, 0); got != step.want {
			t.Errorf("step %d: delay = %v, want %v", i, got, step.want)
		}
	}
	// A blocked round finds only events that must wait. Each round reads slotsPerRound of
	// the outbox's partitions (slots), so there is no delay until all have been read.
	for i := range 2 * slots / slotsPerRound {
		want := time.Duration(0)
		if i%(slots/slotsPerRound) == slots/slotsPerRound-1 {
			want = time.Second
		}
		if got := r.next(roundBlocked, nil, time.Second, 0); got != want {
			t.Errorf("blocked round %d: delay = %v, want %v", i, got, want)
		}
	}
}

// No errors means that all were sent. A wrong number of errors fails every message.
func TestEveryMessageGetsExactlyOnePublishResult(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken")
	for _, c := range []struct{ got, want []error }{
		{nil, []error{nil, nil}}, {[]error{}, []error{nil, nil}}, {[]error{nil, broken}, []error{nil, broken}},
		{[]error{nil}, []error{errResults, errResults}}, {[]error{nil, nil, nil}, []error{errResults, errResults}},
	} {
		p := PublisherFunc(func(context.Context, []Message) []error { return c.got })
		got := publish(t.Context(), p, make([]Message, 2))
		if len(got) != 2 || !errors.Is(got[0], c.want[0]) || !errors.Is(got[1], c.want[1]) {
			t.Errorf("publisher returned %v: results = %v, want %v", c.got, got, c.want)
		}
	}
}
