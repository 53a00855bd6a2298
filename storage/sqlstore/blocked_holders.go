package sqlstore

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/internal/lockwait"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A lock can outlast the lease of a live holder, who can then neither renew nor complete. When the
// lock ends, a redelivery could overtake the holder's resend and repeat the effect. So a blocked
// holder leaves a registry note, which the lock does not cover, and take_over.sql respects it.

const (
	blockedHolderNotes = "store/blocked/"
	// blockedHolderTTL covers the wait for a completion's turn in an SDK's resends, plus a default
	// lease in which to get past a failed server. It is also how long a dead holder's event waits.
	blockedHolderTTL = time.Minute
)

var errHolderBlocked = fmt.Errorf("%w: the record was locked, so its holder gets time to report", storage.ErrBusy)

// blockedHolderNote hashes the key, because an event ID may be long or personal. With the fencing
// token in the name, a former holder cannot delay the takeover from its successor.
func blockedHolderNote(k *claim.Key, fence claim.Fence) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d\x00%d\x00%s\x00%s", fence, k.Tenant, k.Consumer, k.EventID))
	return fmt.Sprintf("%s%x", blockedHolderNotes, sum[:16])
}

// blockedHolders returns the notes for the completions, extensions and saves of steps that a lock blocked.
func blockedHolders(ts []claim.Transition, found []storage.Found) (notes []string) {
	for i := range found {
		if t := &ts[i]; errors.Is(found[i].Err, errLocked) && t.Kind != claim.Release && t.Kind != claim.Abandon {
			notes = append(notes, blockedHolderNote(&t.Key, t.Fence))
		}
	}
	slices.Sort(notes) // so that concurrent writers cannot deadlock
	return notes
}

// noteBlockedHolders skips a lockwait.Brief call, because other tenants wait for it. Its caller
// repeats the blocked items.
func (s *Store) noteBlockedHolders(ctx context.Context, notes []string) {
	if len(notes) == 0 || lockwait.IsBrief(ctx) || s.enter(ctx) != nil {
		return
	}
	defer s.leave()
	err := s.exec(ctx, s.traffic, writes, func(t *txn) []query {
		queries := make([]query, len(notes))
		for i, name := range notes {
			queries[i] = query{sql: sqlRegistryNotePut, args: clockArgs(t.bounds, name, []byte{}, blockedHolderTTL)}
		}
		return queries
	})
	// The items have failed anyway, and each resend writes its note again.
	if err != nil && s.startsMinute(&s.noteFailureLogged) {
		s.cfg.Logger.WarnContext(ctx, "cannot record that a lock blocks completions; end the lock, or their events may run twice under REGRANT", "error", err)
	}
}

// takeoverNote returns the holder's note that would delay a swap, or "" if none can.
func takeoverNote(sw *claim.Swap) string {
	if sw.Kind != claim.TakeOver || sw.From != claim.InProgress && sw.From != claim.InDoubt {
		return ""
	}
	return blockedHolderNote(&sw.Key, sw.Fence)
}

// delayedByNote reports whether a takeover was not applied although the record allows it.
func delayedByNote(sw *claim.Swap, found *storage.Found) bool {
	if found.Applied || found.Err != nil || takeoverNote(sw) == "" {
		return false
	}
	_, allowed := sw.Apply(&found.Record, found.Now, 0)
	return allowed
}
