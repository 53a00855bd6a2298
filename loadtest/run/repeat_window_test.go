package run

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/scenario"
)

func TestRepeatWindowAllowsForARetryOfEveryRampStep(t *testing.T) {
	t.Parallel()
	s, err := scenario.Read(strings.NewReader(
		"name: t\nstreams: [{name: s}]\nstages: [{name: r, for: 1m, ramp: {from: 10, to: 40, steps: 4, refine: 1}}]\n"))
	if err != nil {
		t.Fatal(err)
	}
	r := &Run{config: Config{Scenario: s}}
	if got, want := r.repeatWindow(&scenario.Stream{Keys: scenario.KeysZipf}), 9*time.Minute+drainMax; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
