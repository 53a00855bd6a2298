package registry

import (
	"context"
	"errors"
)

// HistoryLostKind is the kind of the finding that reports commits lost in a
// database failover.
const HistoryLostKind = "history_lost"

const findingPagesMax = 100

// ErrTooManyFindings means that FindHistoryLoss stopped before the last page.
var ErrTooManyFindings = errors.New("too many findings are open to search them for a failover; resolve some of them")

// FindHistoryLoss returns the newest unresolved HistoryLostKind finding, or nil if there is none.
// It pages through the platform's unresolved findings, because a registry cannot filter them by
// kind. It also returns the number of pages read.
func FindHistoryLoss(ctx context.Context, r Registry) (lost *Finding, pages int, err error) {
	q := FindingQuery{Scope: Platform(), States: []FindingState{FindingOpen, FindingAssigned}, Limit: PageMax}
	for pages < findingPagesMax {
		page, err := r.Findings(ctx, q)
		if err != nil {
			return nil, pages, err
		}
		pages++
		for i := range page.Findings {
			if page.Findings[i].Kind == HistoryLostKind {
				return &page.Findings[i], pages, nil
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return nil, pages, nil
		}
	}
	return nil, pages, ErrTooManyFindings
}
