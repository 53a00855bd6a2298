package consumer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"sync/atomic"
)

// A lost response leaves two parked copies of a message. Each is parked again every ParkDelay, so an
// unreliable broker would multiply them exponentially. Every copy therefore names its lineage and its
// generation. A worker drops a copy if the broker has confirmed a later generation to it. That never
// drops the latest generation, so one copy always remains.

const (
	// lineageField is the field of HeaderIdentity that carries a lineage.
	lineageField = "copy"
	lineagesMax  = 16_384
)

// lineage places a parked copy among those that descend from one delivery.
type lineage struct {
	root       uint32 // random
	generation uint32
}

// encode returns the text to append to HeaderIdentity. sdk/vectors/README.md defines it.
func (l lineage) encode() string {
	return fmt.Sprintf("&%s=%x.%d", lineageField, l.root, l.generation)
}

// decodeLineage reads a HeaderIdentity. Without a valid field, the generation is 0.
func decodeLineage(header string) (l lineage) {
	fields, _ := url.ParseQuery(header) // identity.Decode reports an invalid header
	if _, err := fmt.Sscanf(fields.Get(lineageField), "%x.%d", &l.root, &l.generation); err != nil || l.generation >= 1e9 {
		return lineage{}
	}
	return l
}

type lineageKey struct {
	eventID string
	root    uint32
}

type lineageState struct {
	publishing chan struct{} // a lock, because duplicates are due at the same moment
	confirmed  atomic.Uint32 // the latest generation that the broker has confirmed
}

// lineage returns the message's lineage. The state is nil if no other copy can share it.
func (j *job) lineage() (lineage, *lineageState) {
	l := decodeLineage(j.parkedHeader())
	if l.generation == 0 || j.identity.ID == "" {
		return lineage{root: rand.Uint32()}, nil
	}
	return l, j.lineages.update(lineageKey{j.identity.ID, l.root}, lineagesMax, func(state *lineageState) *lineageState {
		if state == nil {
			state = &lineageState{publishing: make(chan struct{}, 1)}
		}
		return state
	})
}

// superseded reports whether a later copy of this parked message exists.
func (j *job) superseded() bool {
	if !j.Parked {
		return false
	}
	l, state := j.lineage()
	return state != nil && state.confirmed.Load() > l.generation
}

// publishSuccessor calls publish with the next generation, unless a later copy exists.
func (j *job) publishSuccessor(ctx context.Context, publish func(lineage) error) error {
	l, state := j.lineage()
	l.generation++
	if state == nil {
		return publish(l)
	}
	if j.lockLineage(ctx, state) {
		defer func() { <-state.publishing }()
	}
	if state.confirmed.Load() >= l.generation {
		return nil
	}
	err := publish(l)
	if err == nil {
		state.confirmed.Store(l.generation)
	}
	return err
}

// lockLineage waits for a duplicate's publish, and reports whether it holds the lock. A job that is ending
// goes on without it, and so does a last delivery, which a crash would lose.
func (j *job) lockLineage(ctx context.Context, state *lineageState) bool {
	select {
	case state.publishing <- struct{}{}:
		return true
	default:
	}
	if atLimit(j.Count, j.Limit) {
		return false
	}
	j.window.yield(j)
	select {
	case state.publishing <- struct{}{}:
		return true
	case <-j.Revoked:
	case <-ctx.Done():
	}
	return false
}
