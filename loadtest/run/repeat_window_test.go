package run

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/scenario"
)

// The repeat window is how long after its first claim an event can come again. With Zipf
// keys that is the whole run: 4 steps that may each run twice, and 1 refining step, of a
// minute each. drainMax is the time that the last calls get to finish.
func TestRepeatWindowAllowsForARetryOfEveryRampStep(t *testing.T) {
	t.Parallel()
	s, err := scenario.Read(strings.NewReader(
		"name: t\nstreams: [{name: s}]\nstages: [{name: r, for: 1m, ramp: {from: 10, to: 40, steps: 4, refine: 1}}]\n"))
	if err != nil {
		t.Fatal(err)
	}
	r := &Run{config: Config{Scenario: s}}
	if got, want := r.repeatWindow(&scenario.Stream{Keys: scenario.KeysZipf}), 9*time.Minute+drainMax; got != want {
		t.Errorf("repeatWindow = %v, want %v", got, want)
	}
}
