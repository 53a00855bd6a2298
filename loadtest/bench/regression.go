package main

import (
	"cmp"
	"context"
	"fmt"
	"os/exec"

	"github.com/warifu/warifu/loadtest/ratio"
)

// regressionBudget allows a change to reduce throughput by 5%.
const regressionBudget = 0.95

// regression compares the claim-and-complete throughput of two servers with separate stores.
// Without the -baseline flag, both run the same binary, and the ratio shows the machine's noise.
func regression(kind storeKind) builder {
	return func(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
		baseline, err := exec.LookPath(cmp.Or(f.opts.baseline, f.program))
		if err != nil {
			return nil, fmt.Errorf("-baseline: %w", err)
		}
		other := f.nested()
		other.program = baseline
		f.cleanups = append(f.cleanups, other.close)
		ours, err := f.claimAndCompleteSide(ctx, kind, "this server")
		if err != nil {
			return nil, err
		}
		theirs, err := other.claimAndCompleteSide(ctx, kind, "baseline server")
		if err != nil {
			return nil, err
		}
		return versus(f.name, ours, theirs, regressionBudget), nil
	}
}

func (f *fixture) claimAndCompleteSide(ctx context.Context, kind storeKind, name string) (ratio.Side, error) {
	if kind == embedded {
		t, err := f.startWarifu(ctx)
		if err != nil {
			return ratio.Side{}, err
		}
		return f.withCooldown(f.longWarmUpSide(name, t.job("whole-sdk", callersSDK)), t), nil
	}
	db, err := f.startPostgres(ctx)
	if err != nil {
		return ratio.Side{}, err
	}
	t, err := f.startWarifuOn(ctx, db)
	if err != nil {
		return ratio.Side{}, err
	}
	return f.withCooldown(f.side(name, t.job("whole-sdk", callersSQL)), t), nil
}
