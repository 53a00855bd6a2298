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
	// memoryBodyMax is the longest body that is remembered; of a longer one only
	// the fact is.
	memoryBodyMax = 64 << 10
	// windowUnknown stands in for the redelivery window, and holdUnknown for the
	// maximum hold, where the client's own policy holds because none was learned.
	windowUnknown = 24 * time.Hour
	holdUnknown   = 24 * time.Hour
	// leaseUnknown stands in for the default lease likewise.
	leaseUnknown = 30 * time.Second
)

// recent remembers which events of FAIL_OPEN consumers were completed lately, and of
// those whose policy is not known yet.
type recent struct{ keys *memory.Memory[*kept] }

// kept is what a completed event left, a copy that is never changed.
type kept struct {
	stored  Stored
	attempt string    // empty: unknown
	at      time.Time // when it was completed, as far as this client knows
}

func newRecent(bytesMax int64) (*recent, error) {
	keys, err := memory.New[*kept](bytesMax, time.Now)
	return &recent{keys}, err
}

// recollect remembers what an earlier process left in the journal: it was completed,
// and the server does not know of it.
func (c *Client) recollect() {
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
		c.unprotected.waits(keyOf(e.Consumer, e.EventID))
		if !e.Ran || e.Completion == nil {
			continue
		}
		stored := storedOf(completionOf(e.Completion))
		age := max(0, time.Since(e.At))
		c.memory.put(keyOf(e.Consumer, e.EventID), digestsOfRun(e), windowUnknown, age, e.AttemptID, &stored)
	}
}

// put remembers a completion of some age, which never changes: what is known stays.
func (r *recent) put(k holding.Key, digests []memory.Digest, window, age time.Duration, attempt string, s *Stored) {
	if _, found := r.keys.Get(k, digests, false); found != memory.None {
		return // what follows copies all of it
	}
	own := s.clone()
	if len(own.Body) > memoryBodyMax {
		own.Body, own.Omitted = nil, BatchBudget
	}
	size := len(own.Body) + len(own.ContentType) + len(attempt) + keptBytes
	for name, value := range own.Metadata {
		size += len(name) + len(value) + metadataBytes
	}
	r.keys.Put(k, digests, &kept{own, strings.Clone(attempt), time.Now().Add(-age)}, size, window-age)
}

// What a kept completion and an entry of its metadata cost beyond their texts.
const (
	keptBytes     = 160
	metadataBytes = 64
)

// find returns what is known of an event that was completed. It may have been put
// when the window was not known, or another one.
func (r *recent) find(e *Event, p *Policy) (*kept, memory.Found) {
	k, found := r.keys.Get(memory.Key{Consumer: e.Consumer, EventID: e.ID}, memoryDigests(e.Digests), p.AcceptNoCommonScheme)
	if found != memory.None && time.Since(k.at) >= windowOf(p) {
		return nil, memory.None
	}
	return k, found
}

func keyOf(consumer, eventID string) holding.Key {
	return holding.Key{Consumer: consumer, EventID: eventID}
}

func windowOf(p *Policy) time.Duration {
	if p.Window <= 0 {
		return windowUnknown
	}
	return p.Window
}

func memoryDigests(ds []Digest) []memory.Digest {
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
	own := *s
	own.Body, own.ContentType, own.Metadata = bytes.Clone(s.Body), strings.Clone(s.ContentType), maps.Clone(s.Metadata)
	return own
}

// storedOf is what a completion leaves.
func storedOf(m *warifuv1.Completion) Stored {
	return Stored{
		Outcome: Outcome(m.GetOutcome()), Body: m.GetResult(), ContentType: m.GetContentType(), Metadata: m.GetMetadata(), //nolint:gosec // a small enum
		Omitted: Omission(m.GetResultOmitted()), //nolint:gosec // a small enum
	}
}
