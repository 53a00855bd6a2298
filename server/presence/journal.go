package presence

import (
	"context"
	"slices"
)

// NoJournal starts NoJournalWarning. The CLI finds the warning by it, so it must not change.
const NoJournal = "a running server has no journal"

// NoJournalWarning explains what FAIL_OPEN does while JournalMissing is true.
const NoJournalWarning = NoJournal + ", so it cannot fail open: while the store is unavailable, it fails the claims of " +
	"FAIL_OPEN consumers, and only SDKs that fail open by themselves continue; remove 'journal: off' from its settings, or upgrade it"

// JournalMissing reports whether a running server has no journal. A silent server does not count,
// because it may have been replaced by one that has a journal.
func JournalMissing(ctx context.Context, notes Notes) (bool, error) {
	members, err := (&Presence{Config{Notes: notes}}).Members(ctx)
	return slices.ContainsFunc(members, func(m Member) bool { return m.NoJournal && !m.Silent() }), err
}
