package admin

import (
	"context"

	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/storage/registry"
)

// journalMissing reports whether a running server has no journal. The result is only advice, so an
// error does not fail the request.
func (a *Admin) journalMissing(ctx context.Context) bool {
	missing, err := presence.JournalMissing(ctx, a.cfg.Registry)
	if err != nil {
		a.cfg.Logger.WarnContext(ctx, "cannot check whether every server has a journal", "error", err)
	}
	return missing
}

// failOpenNotes warns if a server cannot follow the consumer's failure policy.
func (a *Admin) failOpenNotes(ctx context.Context, row *registry.Consumer) []string {
	if row.OnUnavailable != registry.FailOpen || !a.journalMissing(ctx) {
		return nil
	}
	return []string{presence.NoJournalWarning}
}
