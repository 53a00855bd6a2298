package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/peers"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
)

// A benchmark round that failed because the server shed load is repeated, up to three tries. Any
// other failure ends the benchmark.
func TestOnlyShedRoundsAreRepeated(t *testing.T) {
	t.Parallel()
	shed, wrong := errors.New("exit status 1: warifu: claim: try again later: QUOTA_EXCEEDED: the tenant"), errors.New("a duplicate ran again")
	for name, c := range map[string]struct {
		results []error
		want    error
	}{
		"shed once":   {[]error{shed, nil}, nil},
		"always shed": {[]error{shed, shed, shed}, shed},
		"other error": {[]error{wrong}, wrong},
	} {
		tries := 0
		s, err := repeatShedRounds(ratio.Side{Measure: func(context.Context, int) (measure.Sample, error) {
			tries++
			return measure.Sample{Extra: map[string]float64{}}, c.results[tries-1]
		}}).Measure(t.Context(), 1)
		if !errors.Is(err, c.want) || tries != len(c.results) || err == nil && s.Extra[repeatedRounds] != 1 {
			t.Errorf("%s: %d tries, values %v, error %v; want %d tries, error %v, and any repeat counted", name, tries, s.Extra, err, len(c.results), c.want)
		}
	}
}

// A claim that the server sheds is tried 20 times in all. Any other result ends it at once.
func TestOnlyRefusedClaimsAreRetried(t *testing.T) {
	t.Parallel()
	for failure, want := range map[error]int{nil: 1, warifu.ErrOutcomeUnknown: 1, warifu.ErrOverloaded: 20, warifu.ErrQuotaExceeded: 20} {
		synctest.Test(t, func(t *testing.T) {
			tries := 0
			err := retryRefused(func(context.Context, string, string, []byte, peers.Handler) error {
				tries++
				return failure
			})(t.Context(), "orders", "event", nil, nil)
			if !errors.Is(err, failure) || tries != want {
				t.Errorf("%v: %d tries, want %d; error %v", failure, tries, want, err)
			}
		})
	}
}
