package redelivery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// FindingKind is the kind of the finding that a consumer's redeliveries come later
// than its window allows for.
const FindingKind = "window_outgrown"

// findingDetails are the details of the finding. Times are in words: they are for people.
type findingDetails struct {
	Window    string `json:"window"`
	Retention string `json:"retention"`
	// Late came after the window, and were caught by what is left of the retention.
	Late      uint64 `json:"late_redeliveries"`
	OldestAge string `json:"oldest_redelivery,omitempty"`
	// TooOld were refused: they may have been handled and forgotten.
	TooOld       uint64 `json:"too_old"`
	TooOldBeyond string `json:"furthest_beyond_horizon,omitempty"`
	Since        string `json:"since"`
	Do           string `json:"do"`
}

func detailsOf(e *entry) findingDetails {
	c := e.counts()
	d := findingDetails{
		Window: window.Text(e.Window), Retention: window.Text(e.Retention), Late: e.Late, TooOld: c.TooOld.Total(),
		Since: e.Since.Std().Format("2006-01-02T15:04:05Z"),
		Do:    "run 'warifu plan retention', then declare a longer window or investigate why the upstream redelivers so late",
	}
	if d.Late > 0 {
		d.OldestAge = window.Text(e.Ages.Max)
	}
	if d.TooOld > 0 {
		d.TooOldBeyond = window.Text(e.TooOld.Max)
	}
	return d
}

// findingID is the ID of a consumer's finding. There is one for each: it is
// updated, and not multiplied.
func findingID(key seriesKey) registry.ID { return deriveID("finding/"+key.consumer, key.tenant) }

// raiseFinding has the finding of a consumer say what its entry does. Who resolves it has
// peace as long as the policy stays: a policy that is outgrown again opens it anew.
func (m *Meter) raiseFinding(ctx context.Context, tenant claim.TenantID, e *entry) error {
	details := detailsOf(e)
	doc, _ := json.Marshal(details) //nolint:errchkjson // text and numbers
	row := registry.Finding{
		ID: findingID(seriesKey{tenant, e.Consumer}), Tenant: tenant, Kind: FindingKind, State: registry.FindingOpen, Consumer: e.Consumer, Details: doc,
	}
	for try := 1; ; try++ {
		err := m.applyWithRetry(ctx, registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(row)}})
		switch {
		case err == nil:
			m.stats.findings.Add(1)
			return nil
		case !errors.Is(err, registry.ErrConflict) || try == triesMax:
			return fmt.Errorf("raise a finding: %w", err)
		}
		old, err := m.readFinding(ctx, &row)
		switch {
		case err != nil:
			return fmt.Errorf("raise a finding: %w", err)
		case old == nil: // the tenant is not in the registry, or on its way out of it
			return nil
		case old.State == registry.FindingResolved && details.samePolicy(old.Details):
			return nil
		}
		row = *old
		if row.Details = doc; old.State == registry.FindingResolved {
			row.State, row.Assignee = registry.FindingOpen, ""
		}
	}
}

// samePolicy reports whether earlier details are about the same policy.
func (d *findingDetails) samePolicy(earlier json.RawMessage) bool {
	var old findingDetails
	return json.Unmarshal(earlier, &old) == nil && old.Window == d.Window && old.Retention == d.Retention
}

// readFinding is a finding as it is stored; nil where there is none.
func (m *Meter) readFinding(ctx context.Context, like *registry.Finding) (*registry.Finding, error) {
	q := registry.FindingQuery{Scope: registry.Of(like.Tenant), Limit: registry.PageMax}
	for range pagesMax {
		page, err := withTimeout(ctx, func(ctx context.Context) (registry.FindingPage, error) { return m.cfg.Registry.Findings(ctx, q) })
		if err != nil {
			return nil, err
		}
		for i := range page.Findings {
			if page.Findings[i].ID == like.ID {
				return &page.Findings[i], nil
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return nil, nil
		}
	}
	return nil, fmt.Errorf("there are more than %d pages of findings", pagesMax)
}
