package doubt

import (
	"cmp"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

const (
	// roundClaimsMax limits the claims that a feed delivers between two searches.
	roundClaimsMax = 2000
	// watermarkLag keeps the watermark behind the store's time. A claim's mark carries the time at
	// which its write began, and may become visible this much later.
	watermarkLag = time.Minute
)

// delivery is the state of one claim's message.
type delivery struct {
	accepted bool
	// failedAt orders the retries. It is the number of the latest failed attempt, or 0.
	failedAt int64
}

// pending is a claim whose message the receiver has not accepted.
type pending struct {
	key      claim.Key
	id       string
	markedAt claim.Time
	failedAt int64
}

// backlog sorts the claims of one search into delivered and pending ones.
type backlog struct {
	through claim.Time          // the watermark before the search
	before  map[string]delivery // what the feed knew before the search, by message ID

	known  map[string]delivery // the entries of before whose claims the search found
	next   []pending           // the claims to deliver first
	count  int64               // all pending claims
	oldest claim.Time          // the earliest mark among the pending claims that are not in next
}

func newBacklog(through claim.Time, before map[string]delivery) *backlog {
	return &backlog{through: through, before: before, known: map[string]delivery{}, oldest: claim.Never}
}

func (b *backlog) add(r *claim.Record) {
	if r.State != claim.InDoubt || r.EndedAt <= b.through { // the lease monitor marks the others soon
		return
	}
	id := tenantMessageID(r)
	d, ok := b.before[id]
	if ok {
		b.known[id] = d
	}
	if d.accepted {
		return
	}
	b.count++
	if b.next = append(b.next, pending{r.Key, id, r.EndedAt, d.failedAt}); len(b.next) == 2*roundClaimsMax {
		b.trim()
	}
}

// trim sorts next and limits its length. Claims that never failed come first, so a message that the
// receiver always refuses holds up no other. Among those, the oldest come first, so that the
// watermark can follow.
func (b *backlog) trim() {
	slices.SortFunc(b.next, func(x, y pending) int {
		return cmp.Or(cmp.Compare(x.failedAt, y.failedAt), cmp.Compare(x.markedAt, y.markedAt))
	})
	keep := min(len(b.next), roundClaimsMax)
	for _, p := range b.next[keep:] {
		b.oldest = min(b.oldest, p.markedAt)
	}
	b.next = b.next[:keep]
}

// watermark returns the time up to which all claims are delivered, for a search that began at the
// given store time. It moves back if the store's clock does.
func (b *backlog) watermark(began claim.Time) claim.Time {
	through := min(began.Add(-watermarkLag), b.oldest-1)
	for _, p := range b.next {
		if !b.known[p.id].accepted {
			through = min(through, p.markedAt-1)
		}
	}
	return through
}

// tenantMessageID differs from the operator's ID, because one receiver may serve both and
// deduplicate by ID.
func tenantMessageID(r *claim.Record) string { return "tenant_" + messageID(r) }
