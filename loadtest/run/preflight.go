package run

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/loadtest/scenario"
	warifu "github.com/warifu/warifu/sdk/go"
)

// Label is what a consumer must carry to be used by a load test.
const Label = "loadtest"

// Why a consumer is not used.
var (
	// ErrNotForLoadTests: it does not carry the label.
	ErrNotForLoadTests = errors.New("the consumer is not marked for load tests")
	// ErrForgets: events would rightly be granted again, and nobody could tell that
	// from a broken promise.
	ErrForgets = errors.New("increase the retention or shorten the scenario")
)

// Preflight asks before any load whether the server can be reached, the keys are
// good, and the consumers are for load tests. It names every fault.
func (r *Run) Preflight(ctx context.Context) error {
	type pair struct{ tenant, consumer string }
	type answer struct {
		policy warifu.Policy
		err    error
	}
	answers := map[pair]answer{}
	var faults []error
	for i := range r.config.Scenario.Streams {
		s := &r.config.Scenario.Streams[i]
		p := pair{s.Tenant, s.Consumer}
		a, asked := answers[p]
		if !asked {
			a.policy, a.err = r.policy(ctx, p.tenant, p.consumer)
			answers[p] = a
			if a.err != nil {
				faults = append(faults, fmt.Errorf("stream %q: %w", s.Name, a.err))
			}
		}
		if again := r.repeats(s); a.err == nil && a.policy.Retention < again {
			faults = append(faults, fmt.Errorf("stream %q: consumer %q retains events for %v, but the scenario repeats them for up to %v: %w",
				s.Name, s.Consumer, a.policy.Retention, again, ErrForgets))
		}
	}
	return errors.Join(faults...)
}

// repeats is how long after its first arrival an event of a stream may come again.
func (r *Run) repeats(s *scenario.Stream) time.Duration {
	switch {
	case s.Keys != scenario.KeysFresh:
		return r.config.Scenario.SlowestPass() + r.patience()
	case s.Duplicates.Share > 0:
		return s.Duplicates.Lag + r.patience()
	}
	return 0
}

// policy asks for a consumer's policy, and refuses those that are not for load
// tests.
func (r *Run) policy(ctx context.Context, tenant, consumer string) (warifu.Policy, error) {
	p, err := r.config.Targets[tenant].Policy(ctx, consumer)
	switch {
	case err != nil:
		return p, fmt.Errorf("get the policy of consumer %q: %w", consumer, err)
	case !r.config.Force && !slices.Contains(p.Labels, Label):
		return p, fmt.Errorf("consumer %q does not have the label %q, so test events could mix with real ones: %w",
			consumer, Label, ErrNotForLoadTests)
	}
	return p, nil
}
