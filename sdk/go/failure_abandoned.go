package warifu

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/holding"
)

const (
	abandonedEventsMax   = 10_000
	abandonedAttemptsMax = 8    // of one event
	abandonedKeyBytesMax = 1024 // the server grants no longer key
)

// abandonedTable remembers attempts that had no effect but may hold a lease: claims
// with an unknown outcome, whose Fence is 0, and grants whose release failed. The client
// generated their IDs and runs nothing more under them, so releasing them is always safe.
type abandonedTable struct {
	size atomic.Int64 // lets claims skip the lock while the table is empty
	mu   struct {
		sync.Mutex
		events map[holding.Key][]*Grant // the slices are immutable
	}
}

// add keeps an event's earliest attempts and its latest. A full table evicts an arbitrary event.
func (t *abandonedTable) add(g *Grant) {
	if len(g.Consumer)+len(g.EventID) > abandonedKeyBytesMax {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.events == nil {
		t.mu.events = map[holding.Key][]*Grant{}
	}
	key, own := keyOf(g.Consumer, g.EventID), *g
	old := t.mu.events[key]
	if old == nil && len(t.mu.events) == abandonedEventsMax {
		for victim := range t.mu.events {
			delete(t.mu.events, victim)
			break
		}
	}
	t.mu.events[key] = append(slices.Clip(old[:min(len(old), abandonedAttemptsMax-1)]), &own)
	t.size.Store(int64(len(t.mu.events)))
}

func (t *abandonedTable) find(e *Event) []*Grant {
	if t.size.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.events[keyOf(e.Consumer, e.ID)]
}

func (t *abandonedTable) remove(e *Event, attempts ...*Grant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := keyOf(e.Consumer, e.ID)
	rest := slices.DeleteFunc(slices.Clone(t.mu.events[key]), func(g *Grant) bool { return slices.Contains(attempts, g) })
	if t.mu.events[key] = rest; len(rest) == 0 {
		delete(t.mu.events, key)
	}
	t.size.Store(int64(len(t.mu.events)))
}

// reclaim claims an event that has abandoned attempts. It releases them only after the
// server has reported the event as held, so an outage sees no additional requests.
func (c *Client) reclaim(ctx context.Context, e *Event, s claimSettings, record *warifuv1.Completion, abandoned []*Grant, answer *Claim) *Error {
	first := s
	first.wait = 0 // an abandoned attempt never finishes
	if err := c.claimWithPending(ctx, e, first, record, answer); err != nil || answer.Local {
		return err
	}
	decision := answer.Decision
	if decision == Granted || decision == Duplicate {
		c.abandoned.remove(e, abandoned...)
	}
	if decision != InProgress && decision != InDoubt {
		return nil
	}
	for _, g := range abandoned {
		if err := c.releaseAbandoned(ctx, e, s, *g, decision); err != nil && !errors.Is(err.kind, ErrStale) && !errors.Is(err.kind, ErrAttemptEnded) {
			c.log.WarnContext(ctx, "warifu: failed to release an abandoned attempt", "consumer", e.Consumer, "error", err)
			break
		}
		c.abandoned.remove(e, g)
	}
	s.known, *answer = true, Claim{}
	return c.claimWithPending(ctx, e, s, record, answer)
}

// releaseAbandoned releases g if it holds the event. Repeating its claim reveals the
// fencing token of a live lease. After that only Lookup does, which needs the read scope.
func (c *Client) releaseAbandoned(ctx context.Context, e *Event, s claimSettings, g Grant, decision Decision) *Error {
	if g.Fence != 0 {
		return c.release(ctx, &g)
	}
	if decision == InProgress {
		s.attemptID, s.wait, s.closed = g.AttemptID, 0, true
		repeated, err := c.claimAlone(ctx, e, s, nil)
		if err != nil {
			return err
		}
		decision, g.Fence, g.Takeover = repeated.Decision, repeated.Grant.Fence, repeated.Grant.Takeover
	}
	if decision == InDoubt {
		record, err := c.lookup(ctx, e.Consumer, e.ID)
		if err != nil || record.AttemptID != g.AttemptID {
			return err
		}
		g.Fence, g.Takeover = record.Fence, record.Takeover
	}
	// Releasing a takeover would hide from the next handler that an earlier one may have run.
	if g.Fence == 0 || g.Takeover == LeaseLapsed {
		return nil
	}
	return c.release(ctx, &g)
}
