package warifu

import (
	"bytes"
	"maps"
	"strings"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/holding"
	"github.com/warifu/warifu/sdk/go/internal/memory"
	"github.com/warifu/warifu/sdk/go/internal/runs"
)

// Bounds of what is remembered.
const (
	// cachedBodyMax is the longest body that is remembered; of a longer one only
	// the fact is.
	cachedBodyMax = 64 << 10
	// fallbackWindow stands in for the redelivery window, and holdUnknown for the
	// maximum hold, where the client's own policy holds because none was learned.
	fallbackWindow  = 24 * time.Hour
	fallbackHoldMax = 24 * time.Hour
	// fallbackLease stands in for the default lease likewise.
	fallbackLease = 30 * time.Second
)

// completedCache remembers which events of FAIL_OPEN consumers were completed lately, and of
// those whose policy is not known yet.
type completedCache struct {
	keys *memory.Cache[*cachedCompletion]
}

// cachedCompletion is what a completed event left, a copy that is never changed.
type cachedCompletion struct {
	stored      Stored
	attempt     string    // empty: unknown
	completedAt time.Time // when it was completed, as far as this client knows
}

func newCompletedCache(bytesMax int64) (*completedCache, error) {
	keys, err := memory.New[*cachedCompletion](bytesMax, time.Now)
	return &completedCache{keys}, err
}

// loadJournal remembers what an earlier process left in the journal: it was completed,
// and the server does not know of it.
func (c *Client) loadJournal() {
	waiting := c.unprotected.journal.Stats().Waiting
	if waiting == 0 {
		return
	}
	entries, _, err := c.unprotected.journal.Pending(runs.Mark{}, waiting)
	if err != nil {
		return // as who reconciles will find out
	}
	for i := range entries {
		e := &entries[i]
		c.unprotected.track(keyOf(e.Consumer, e.EventID))
		if !e.Ran || e.Completion == nil {
			continue
		}
		stored := storedOf(completionOf(e.Completion))
		age := max(0, time.Since(e.At))
		c.completed.put(keyOf(e.Consumer, e.EventID), digestsOfRun(e), fallbackWindow, age, e.AttemptID, &stored)
	}
}

// put remembers a completion of some age, which never changes: what is known stays.
func (r *completedCache) put(k holding.Key, digests []memory.Digest, window, age time.Duration, attempt string, s *Stored) {
	if _, found := r.keys.Get(k, digests, false); found != memory.Miss {
		return // what follows copies all of it
	}
	clone := s.clone()
	if len(clone.Body) > cachedBodyMax {
		clone.Body, clone.Omitted = nil, BatchBudget
	}
	size := len(clone.Body) + len(clone.ContentType) + len(attempt) + cachedOverheadBytes
	for name, value := range clone.Metadata {
		size += len(name) + len(value) + metadataOverheadBytes
	}
	r.keys.Put(k, digests, &cachedCompletion{clone, strings.Clone(attempt), time.Now().Add(-age)}, size, window-age)
}

// What a kept completion and an entry of its metadata cost beyond their texts.
const (
	cachedOverheadBytes   = 160
	metadataOverheadBytes = 64
)

// find returns what is known of an event that was completed. It may have been put
// when the window was not known, or another one.
func (r *completedCache) find(e *Event, p *Policy) (*cachedCompletion, memory.Found) {
	k, found := r.keys.Get(memory.Key{Consumer: e.Consumer, EventID: e.ID}, cacheDigests(e.Digests), p.AcceptNoCommonScheme)
	if found != memory.Miss && time.Since(k.completedAt) >= windowOf(p) {
		return nil, memory.Miss
	}
	return k, found
}

func keyOf(consumer, eventID string) holding.Key {
	return holding.Key{Consumer: consumer, EventID: eventID}
}

func windowOf(p *Policy) time.Duration {
	if p.Window <= 0 {
		return fallbackWindow
	}
	return p.Window
}

func cacheDigests(ds []Digest) []memory.Digest {
	if len(ds) == 0 {
		return nil
	}
	out := make([]memory.Digest, len(ds))
	for i := range ds {
		out[i] = memory.Digest(ds[i])
	}
	return out
}

// clone shares nothing with s.
func (s *Stored) clone() Stored {
	clone := *s
	clone.Body, clone.ContentType, clone.Metadata = bytes.Clone(s.Body), strings.Clone(s.ContentType), maps.Clone(s.Metadata)
	return clone
}

// storedOf is what a completion leaves.
func storedOf(m *warifuv1.Completion) Stored {
	return Stored{
		Outcome: Outcome(m.GetOutcome()), Body: m.GetResult(), ContentType: m.GetContentType(), Metadata: m.GetMetadata(), //nolint:gosec // a small enum
		Omitted: Omission(m.GetResultOmitted()), //nolint:gosec // a small enum
	}
}
