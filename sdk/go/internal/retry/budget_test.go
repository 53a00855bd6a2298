package retry

import (
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/transport"
)

// failures returns n retryable errors of one kind. The budget clears Retryable where it denies a retry.
func failures(n int, op, code string) []*transport.Failure {
	es := make([]*transport.Failure, n)
	for i := range es {
		es[i] = &transport.Failure{Op: op, Code: code, Retryable: true}
	}
	return es
}

func countRetryable(es []*transport.Failure) (n int) {
	for _, e := range es {
		if e.Retryable {
			n++
		}
	}
	return n
}

// An idle client has 10 tokens, and a retry costs one, or two after a timeout. Completions have a
// reserve of half as much again.
func TestBudgetLimitsRetriesByItemNotByRequest(t *testing.T) {
	t.Parallel()
	const plain = "unavailable"
	for _, tt := range []struct {
		name      string
		succeeded int           // the successful calls at the start
		idle      time.Duration // the time from those to the failures
		failed    []*transport.Failure
		want      int // the failed calls that are retried
	}{
		{"one request of many claims", 0, 0, failures(500, transport.OpClaim, plain), 10},
		{"time-outs cost more", 0, 0, failures(500, transport.OpClaim, codeTimeout), 5},
		{"completions have a reserve", 0, 0, failures(500, transport.OpComplete, plain), 15},
		{"completions that timed out", 0, 0, failures(500, transport.OpComplete, codeTimeout), 7}, // 10/2 + 5/2, rounded down
		{"claims cannot spend the reserve", 0, 0, append(failures(500, transport.OpClaim, plain), failures(500, transport.OpComplete, plain)...), 15},
		{"releases have no reserve", 0, 0, failures(500, "release", plain), 10},
		{"extensions have no reserve", 0, 0, failures(500, "extend", plain), 10},
		{"errors that are not retryable cost nothing", 0, 0, append([]*transport.Failure{{Op: transport.OpClaim}, {Op: transport.OpClaim}}, failures(10, transport.OpClaim, plain)...), 10},
		{"each success earns a tenth of a token", 1000, 0, failures(500, transport.OpClaim, plain), 110},
		{"the reserve earns half as much", 1000, 0, failures(500, transport.OpComplete, plain), 110 + 55},
		{"earnings fade", 1000, budgetDecay, failures(500, transport.OpClaim, plain), 10 + 36}, // the 100 earned tokens decay to 100/e
		{"earnings fade to the base amount", 1000, time.Hour, failures(500, transport.OpClaim, plain), 10},
		{"a clock that steps back changes nothing", 1000, -time.Hour, failures(500, transport.OpClaim, plain), 110},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b, now := newBudgetState(), time.Unix(1e9, 0)
			b.record(now, tt.succeeded, nil)
			b.record(now.Add(tt.idle), 0, tt.failed)
			if got := countRetryable(tt.failed); got != tt.want {
				t.Errorf("%d are sent again, want %d", got, tt.want)
			}
		})
	}
}

func TestSuccessesRefillTheBudgetAndTimeRefillsTheReserve(t *testing.T) {
	t.Parallel()
	b, now := newBudgetState(), time.Unix(1e9, 0)
	record := func(op string, failed, succeeded int) int {
		es := failures(failed, op, "")
		b.record(now, succeeded, es)
		return countRetryable(es)
	}
	record(transport.OpComplete, 500, 0)
	now = now.Add(time.Hour)
	if record(transport.OpClaim, 1, 0) != 0 {
		t.Error("a claim was retried after an idle hour, want time alone not to refill the budget")
	}
	if got := record(transport.OpComplete, 20, 0); got != budgetTokens*reserveFraction {
		t.Errorf("an hour refilled %d completions of the reserve, want all of it", got)
	}
	if got := record(transport.OpClaim, 2, 11); got != 1 { // ten tenths add up to slightly less than 1
		t.Errorf("11 successes earned %d resends, want 1", got)
	}
	record(transport.OpComplete, 20, 0)
	now = now.Add(11 * time.Second) // the reserve gains a tenth of a token per second
	if got := record(transport.OpComplete, 20, 0); got != 1 {
		t.Errorf("11 s brought back %d completions, want 1", got)
	}
}

// A frozen server times out every call in flight at once. Timeouts within 500 ms of the first, or
// within 5s after a success, are retried for free. The next free wave comes 20s after the first.
func TestOneWaveOfTimeoutsIsRetriedForFree(t *testing.T) {
	t.Parallel()
	b, start := newBudgetState(), time.Unix(1e9, 0)
	b.waveLength = 5 * time.Second
	// Each step times out 40 calls. At 500 ms, the 10 tokens pay for 5 retries, and are then used up.
	for _, step := range []struct{ ms, succeeded, retried int }{{0, 0, 40}, {499, 0, 40}, {500, 0, 5}, {4999, 1, 40}, {5000, 0, 0}, {19_999, 0, 0}, {20_000, 0, 40}} {
		calls, retried := make([]*transport.Failure, 40), 0
		for i := range calls {
			calls[i] = &transport.Failure{Op: transport.OpClaim, Code: codeTimeout, Retryable: true}
		}
		b.record(start.Add(time.Duration(step.ms)*time.Millisecond), step.succeeded, calls)
		for _, e := range calls {
			if e.Retryable {
				retried++
			}
		}
		if retried != step.retried {
			t.Errorf("after %d ms: %d retries, want %d", step.ms, retried, step.retried)
		}
	}
}

func TestQuietClientCanRetryAgainLongAfterAnOutage(t *testing.T) {
	t.Parallel()
	b, now := newBudgetState(), time.Unix(1e9, 0)
	b.waveLength = 5 * time.Second
	retried := func(n int, failure transport.Failure) (count int) {
		for range n {
			e := failure
			e.Op, e.Retryable = transport.OpClaim, true
			if b.record(now, 0, []*transport.Failure{&e}); e.Retryable {
				count++
			}
		}
		return count
	}
	refused, connectionLost := transport.Failure{NotApplied: true}, transport.Failure{}
	got := []int{retried(20, refused)}
	now = now.Add(time.Hour)
	got = append(got, retried(20, refused)) // the outage may still last
	now = now.Add(time.Hour)
	b.record(now, 1, nil)
	got = append(got, retried(20, refused), retried(20, connectionLost))
	// The 10 tokens return only after a success. Claims on a lost connection are retried for free.
	if want := []int{10, 0, 10, 20}; !slices.Equal(got, want) {
		t.Errorf("retries: %v, want %v", got, want)
	}
}
