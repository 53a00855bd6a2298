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

// FindingKind identifies findings about events that arrive after the consumer's redelivery window.
const FindingKind = "window_outgrown"

// findingDetails is the finding's JSON document. Durations are formatted for operators to read.
type findingDetails struct {
	Window    string `json:"window"`
	Retention string `json:"retention"`
	// Late counts duplicates that arrived after the window but within the retention period.
	Late      uint64 `json:"late_redeliveries"`
	OldestAge string `json:"oldest_redelivery,omitempty"`
	// TooOld counts claims that were rejected because their record may have expired.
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

// findingID is deterministic, so that each consumer has at most one finding.
func findingID(key seriesKey) registry.ID { return deriveID("finding/"+key.consumer, key.tenant) }

// raiseFinding creates or updates the consumer's finding. A resolved finding is reopened only if
// the window or retention has changed since.
func (m *Meter) raiseFinding(ctx context.Context, tenant claim.TenantID, e *entry) error {
	details := detailsOf(e)
	doc, _ := json.Marshal(details) //nolint:errchkjson // contains only numbers and strings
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
		case old == nil: // the tenant is not in the registry, or is being deleted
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

func (d *findingDetails) samePolicy(earlier json.RawMessage) bool {
	var old findingDetails
	return json.Unmarshal(earlier, &old) == nil && old.Window == d.Window && old.Retention == d.Retention
}

// readFinding returns the stored finding with the same ID, or nil.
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
