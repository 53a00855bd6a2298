package settle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// A report is added to a part that is among its tenant's newest resolved findings, and younger than
	// appendAgeMax. The part's age decides when all of its runs expire.
	appendSearchMax = 4
	appendAgeMax    = time.Hour
	// appendTriesMax limits the races with other servers, after which a report gets its own part.
	appendTriesMax = 3
	// reportLanes is how many tenants' reports a server can store at once.
	reportLanes = 16
)

// Reports adds the runs that clients report to the list. A client may send them one by one, so small
// reports share a part. It is safe for concurrent use.
type Reports struct {
	registry Registry
	lanes    [reportLanes]chan struct{} // keep this server's calls from racing for a part
}

// NewReports returns a Reports that writes to reg.
func NewReports(reg Registry) *Reports {
	r := &Reports{registry: reg}
	for i := range r.lanes {
		r.lanes[i] = make(chan struct{}, 1)
	}
	return r
}

// Add lists runs at the given time. After an error, it is safe to call again.
func (r *Reports) Add(ctx context.Context, owner Owner, runs []ListedRun, now claim.Time) error {
	runs = slices.DeleteFunc(slices.Clone(runs), func(run ListedRun) bool { return run.Result == "" })
	if len(runs) == 0 {
		return nil
	}
	lane := r.lanes[owner.Tenant%reportLanes]
	select {
	case lane <- struct{}{}:
		defer func() { <-lane }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if runsThatFit(runs) == len(runs) {
		if added, err := r.addToRecentPart(ctx, owner, runs, now); added || err != nil {
			return err
		}
	}
	for _, part := range listParts(owner, string(encode(runs)), runs) {
		if err := storePart(ctx, r.registry, part); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reports) addToRecentPart(ctx context.Context, owner Owner, runs []ListedRun, now claim.Time) (added bool, err error) {
	q := registry.FindingQuery{Scope: owner.scope(), States: []registry.FindingState{registry.FindingResolved}, Limit: appendSearchMax}
	for range appendTriesMax {
		page, err := r.registry.Findings(ctx, q)
		if err != nil {
			return false, fmt.Errorf("list unprotected runs: %w", err)
		}
		part, ok := extendPart(page.Findings, owner, runs, now)
		if !ok {
			break
		}
		_, err = r.registry.Apply(ctx, registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(part)}})
		if err == nil {
			return true, nil
		}
		if !errors.Is(err, registry.ErrConflict) {
			return false, fmt.Errorf("list unprotected runs: %w", err)
		}
	}
	return false, nil
}

// extendPart returns the first of the owner's recent parts that has room, with the runs added.
func extendPart(findings []registry.Finding, owner Owner, runs []ListedRun, now claim.Time) (registry.Finding, bool) {
	_, detailsTenant := owner.ids()
	for i := range findings {
		part := findings[i]
		var list List
		if part.Kind != KindList || part.Created.Add(appendAgeMax) < now || json.Unmarshal(part.Details, &list) != nil || list.Tenant != detailsTenant {
			continue
		}
		for _, run := range runs {
			if !slices.Contains(list.Runs, run) {
				list.Runs = append(list.Runs, run)
			}
		}
		if part.Details = encode(list); len(part.Details) <= listBytesMax {
			return part, true
		}
	}
	return registry.Finding{}, false
}
