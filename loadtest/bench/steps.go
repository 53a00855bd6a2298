package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"sync/atomic"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	roleSteps  = "steps"
	roleNested = "nested-claims"

	checkoutSteps = 3
)

// stepsSide runs events with n steps of 200 bytes each.
func stepsSide(f *fixture, db *postgres, t *target, role string, n int) ratio.Side {
	j := t.job(role, callersSQL)
	j.Steps = n
	return db.side(f, fmt.Sprintf("%d %s", n, role), db.claims.countRows(), j)
}

// stepsAgainstAlternatives compares steps with nested claims, and with a DBOS workflow on the same database.
func stepsAgainstAlternatives(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	db, t, err := f.startWithPlainTable(ctx, 0)
	if err != nil {
		return nil, err
	}
	peer := db.job("dbos", db.url, callersSQL)
	peer.Steps, peer.program = checkoutSteps, filepath.Join(f.dir, "dbos")
	if _, err := command(ctx, "go", "build", "-C", filepath.Join(f.root, "loadtest/peers/dbos"), "-o", peer.program, "."); err != nil {
		return nil, fmt.Errorf("build the DBOS peer: %w", err)
	}
	e := versus(f.name, stepsSide(f, db, t, roleSteps, checkoutSteps), stepsSide(f, db, t, roleNested, checkoutSteps), 1.5)
	e.Comparisons[0].Unit = "steps"
	e.Sides = append(e.Sides, db.side(f, "DBOS", "SELECT 0, 0", peer)) // the peer checks its own rows
	e.Comparisons = append(e.Comparisons, ratio.Comparison{ID: f.name, Unit: "steps", Ours: e.Sides[0].Name, Against: "DBOS", Budget: 8})
	return e, nil
}

// stepsScaling checks that 100 steps take at most 15 times as long as 10.
func stepsScaling(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	db, t, err := f.startWithPlainTable(ctx, 0)
	if err != nil {
		return nil, err
	}
	e := versus(f.name, stepsSide(f, db, t, roleSteps, 100), stepsSide(f, db, t, roleSteps, 10), 10.0/15)
	e.Comparisons[0].Unit = "steps"
	return e, nil
}

// measureSteps counts steps, or the claims that stand in for them.
func measureSteps(ctx context.Context, j *job) (s measure.Sample, err error) {
	client, err := warifu.New(j.Address, warifu.WithAPIKey(j.Key))
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	var claims atomic.Int64
	effect := func(context.Context) (string, error) { return string(randomResult()), nil }
	step := func(ctx context.Context, _, name string) error {
		_, err := warifu.Step(ctx, name, effect)
		return err
	}
	if j.Role == roleNested {
		step = func(ctx context.Context, id, name string) error {
			claims.Add(1)
			_, _, err := warifu.DoJSON(ctx, client, warifu.Event{Consumer: name, ID: id}, func(ctx context.Context, _ warifu.Grant) (string, error) { return effect(ctx) })
			return err
		}
	}
	s, err = j.loop(ctx, func(ctx context.Context, _ int) (int, error) {
		claims.Add(1)
		_, err := client.Do(context.WithoutCancel(ctx), warifu.Event{Consumer: consumer, ID: randomUUID().String()}, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
			for i := range j.Steps {
				if err := step(ctx, g.EventID, "step-"+strconv.Itoa(i)); err != nil {
					return warifu.Completion{}, err
				}
			}
			return warifu.Completion{}, nil
		})
		return j.Steps, err
	})
	s.Extra = map[string]float64{totalClaims: float64(claims.Load()), totalCompletions: float64(claims.Load())}
	return s, err
}
