package sqlstore

import (
	"cmp"
	"context"
	"slices"

	"github.com/warifu/warifu/storage/claim"
)

// The values of step_state for an open step. The table's definition explains them.
const (
	openUnderRegrant = int16(claim.StepOpen)
	openUnderHold    = openUnderRegrant + 1
)

func storedStepState(r *claim.Record) int16 {
	if r.StepState == claim.StepOpen && r.Policy.Hold {
		return openUnderHold
	}
	return cmp.Or(int16(r.StepState), nullInt2)
}

// setStepState is called after rec's state and the column hold have been read.
func setStepState(rec *claim.Record, stored int16) {
	rec.Policy.Hold = rec.Policy.Hold && stored != openUnderRegrant
	if rec.StepState = claim.NoSteps; rec.State != claim.Completed && rec.State != claim.Forgotten {
		rec.StepState = claim.StepState(min(stored, openUnderRegrant))
	}
}

// stepArrays holds plans as array parameters. A plan that changes nothing has only NULLs.
type stepArrays struct {
	state          int2s
	steps, results byteas
}

func (a *stepArrays) add(p claim.StepPlan) {
	state := int16(nullInt2)
	if p.Writes() {
		state = int16(p.State)
	}
	a.state, a.steps, a.results = append(a.state, state), append(a.steps, p.Steps), append(a.results, p.Results)
}

func (a *stepArrays) args() []any { return []any{a.state, a.steps, a.results} }

// saveStepsGroup leaves out the saves that would change nothing, so their records are only read.
func saveStepsGroup(k *keyArrays, ts []claim.Transition) updateGroup {
	var (
		g               updateGroup
		attempts        uuids
		fences, tenants int8s
		starts          bools
		bases           byteas
		plans           stepArrays
	)
	for p, i := range k.order {
		t := &ts[i]
		if t.Kind != claim.SaveSteps {
			continue
		}
		if plan := t.Steps.Plan(); plan.Writes() {
			g.positions = append(g.positions, p)
			attempts, fences, tenants = append(attempts, t.Attempt), append(fences, int64(t.Fence)), append(tenants, int64(t.Key.Tenant))
			starts, bases = append(starts, t.Steps.Starts()), append(bases, t.Steps.Base)
			if plans.add(plan); plan.ResultsSize/spillBytes > max(plan.ResultsSize-len(plan.Results), 0)/spillBytes {
				g.spills = append(g.spills, p)
			}
		}
	}
	if len(g.spills) == 0 {
		g.phase = phaseSteps
	}
	if len(g.positions) > 0 {
		g.sql, g.returnsRecords, g.args = sqlSaveSteps, true, append([]any{attempts, fences, tenants, starts, bases}, plans.args()...)
	}
	return g
}

// spillBytes is about how much of its step results a record keeps in its row.
const spillBytes = 1 << 10

func spillQueries(k *keyArrays, positions []int) []query {
	if len(positions) == 0 {
		return nil
	}
	return []query{{sql: sqlSpillSteps, args: k.subset(positions).columns()}}
}

// dropSpilled deletes the step results of completed records. Nothing reads them, and the sweep deletes any that remain.
func (s *Store) dropSpilled(ctx context.Context, k *keyArrays, positions []int) {
	if len(positions) == 0 {
		return
	}
	slices.Sort(positions)
	err := s.exec(ctx, s.traffic, writes, func(*txn) []query { return []query{{sql: sqlBodyDelete, args: k.subset(positions).columns()}} })
	if err != nil {
		s.cfg.Logger.DebugContext(ctx, "the step results of completed events are left to the sweep", "error", err)
	}
}
