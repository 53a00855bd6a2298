package admincmd

import (
	"context"
	"errors"
	"fmt"
	"slices"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
)

// dryRun has the server check the steps before any is applied, and prints the effect of risky ones
// on stored records.
func (a *applier) dryRun(ctx context.Context, steps []*step) error {
	if err := a.checkInOrder(ctx, steps); err != nil {
		return fmt.Errorf("%w\nnothing was changed", err)
	}
	for _, s := range steps {
		if len(s.warnings) > 0 {
			a.printConsequence(ctx, s)
		}
	}
	return nil
}

// checkInOrder checks each step against the outcome of the earlier ones. No rule spans tenants, so
// each tenant has its own request.
func (a *applier) checkInOrder(ctx context.Context, steps []*step) error {
	var tenants []string
	stepsOf := map[string][]*step{}
	for _, s := range steps {
		if stepsOf[s.Tenant] == nil {
			tenants = append(tenants, s.Tenant)
		}
		stepsOf[s.Tenant] = append(stepsOf[s.Tenant], s)
	}
	var errs []error
	for _, tenant := range tenants {
		refused, err := a.refusedChanges(ctx, stepsOf[tenant])
		if err != nil {
			return err
		}
		for n, r := range refused {
			err := a.client.WrapItemError(r.GetError())
			if n > 0 && exit.CodeOf(err) == exit.NotFound {
				continue // the step needs what a refused one would have created
			}
			errs = append(errs, fmt.Errorf("%s: %w", stepsOf[tenant][r.GetIndex()].name(), err))
		}
	}
	return errors.Join(errs...)
}

func (a *applier) refusedChanges(ctx context.Context, steps []*step) ([]*warifuv1.RefusedChange, error) {
	req := &warifuv1.DryRunChangesRequest{Reason: a.change.Reason}
	for _, s := range steps {
		req.Changes = append(req.Changes, s.planned())
	}
	res, err := client.CallPaced(ctx, &a.client, a.dryRunAPI.DryRunChanges, req)
	if slices.ContainsFunc(res.GetRefused(), func(r *warifuv1.RefusedChange) bool { return int(r.GetIndex()) >= len(steps) }) {
		return nil, errors.New("the server refused a change that was not sent")
	}
	return res.GetRefused(), err
}

// printConsequence never fails the command: a valid step may be refused on its own, if it needs an earlier one.
func (a *applier) printConsequence(ctx context.Context, s *step) {
	consequence, err := s.send(ctx, a.changeOf(s, true))
	switch {
	case err != nil:
		output.Row(a.sys.Stderr, s.name()+": the effect on stored records is unknown: "+output.Plain(err.Error()))
	case consequence != nil:
		output.Row(a.sys.Stderr, s.name()+":")
		client.PrintConsequence(a.sys.Stderr, consequence)
	}
}
