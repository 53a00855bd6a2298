package warifu

import (
	"bytes"
	"maps"
	"strings"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/eventcache"
	"github.com/warifu/warifu/sdk/go/internal/leases"
	"github.com/warifu/warifu/sdk/go/internal/runjournal"
)

const (
	// A completion with a body above cachedBodyMax is cached without the body.
	cachedBodyMax = 64 << 10
	// Defaults for the policy's Window, HoldMax and lease, while the consumer's policy is unknown.
	fallbackWindow  = 24 * time.Hour
	fallbackHoldMax = 24 * time.Hour
	fallbackLease   = 30 * time.Second
)

// cachedCompletion is immutable.
type cachedCompletion struct {
	stored      Stored
	attempt     string    // empty if unknown
	completedAt time.Time // when this client learned of the completion
}

// loadJournal tracks the unprotected runs that an earlier process journaled but did not reconcile,
// and caches their completions.
func (c *Client) loadJournal() {
	waiting := c.unprotected.journal.Stats().Waiting
	if waiting == 0 {
		return
	}
	entries, _, err := c.unprotected.journal.Pending(runjournal.Mark{}, waiting)
	if err != nil {
		return // the reconciler reports the same error
	}
	for i := range entries {
		e := &entries[i]
		c.unprotected.track(keyOf(e.Consumer, e.EventID))
		if !e.Ran || e.Completion == nil {
			continue
		}
		stored := storedOf(completionOf(e.Completion))
		age := max(0, time.Since(e.At))
		c.local.cacheCompletion(keyOf(e.Consumer, e.EventID), digestsOfRun(e), fallbackWindow, age, e.AttemptID, &stored)
	}
}

// cacheCompletion caches a completion for the rest of its redelivery window. An existing entry is kept.
func (l *localState) cacheCompletion(k leases.Key, digests []eventcache.Digest, window, age time.Duration, attempt string, s *Stored) {
	if _, found := l.completed.Get(k, digests, false); found != eventcache.Miss {
		return // avoid the copy below
	}
	clone := s.clone()
	if len(clone.Body) > cachedBodyMax {
		clone.Body, clone.Omitted = nil, BatchBudget
	}
	size := len(clone.Body) + len(clone.ContentType) + len(attempt) + cachedOverheadBytes
	for name, value := range clone.Metadata {
		size += len(name) + len(value) + metadataOverheadBytes
	}
	l.completed.Put(k, digests, &cachedCompletion{clone, strings.Clone(attempt), time.Now().Add(-age)}, size, window-age)
}

// Estimated sizes of a cachedCompletion and a metadata entry, excluding their strings.
const (
	cachedOverheadBytes   = 160
	metadataOverheadBytes = 64
)

// findCompletion looks up an event. It treats an entry older than the redelivery window as missing,
// because the window may have been shortened since the entry was cached.
func (l *localState) findCompletion(e *Event, p *Policy) (*cachedCompletion, eventcache.Found) {
	k, found := l.completed.Get(eventcache.Key{Consumer: e.Consumer, EventID: e.ID}, cacheDigests(e.Digests), p.AcceptNoCommonScheme)
	if found != eventcache.Miss && time.Since(k.completedAt) >= windowOf(p) {
		return nil, eventcache.Miss
	}
	return k, found
}

func keyOf(consumer, eventID string) leases.Key {
	return leases.Key{Consumer: consumer, EventID: eventID}
}

func windowOf(p *Policy) time.Duration {
	if p.Window <= 0 {
		return fallbackWindow
	}
	return p.Window
}

func cacheDigests(ds []Digest) []eventcache.Digest {
	if len(ds) == 0 {
		return nil
	}
	out := make([]eventcache.Digest, len(ds))
	for i := range ds {
		out[i] = eventcache.Digest(ds[i])
	}
	return out
}

func (s *Stored) clone() Stored {
	clone := *s
	clone.Body, clone.ContentType, clone.Metadata = bytes.Clone(s.Body), strings.Clone(s.ContentType), maps.Clone(s.Metadata)
	return clone
}

func storedOf(m *warifuv1.Completion) Stored {
	return Stored{
		Outcome: Outcome(m.GetOutcome()), Body: m.GetResult(), ContentType: m.GetContentType(), Metadata: m.GetMetadata(), //nolint:gosec // a small enum
		Omitted: Omission(m.GetResultOmitted()), //nolint:gosec // a small enum
	}
}
