package consumer

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"sync/atomic"
)

// A lost response leaves two parked copies of a message. Each is parked again every ParkDelay, so an
// unreliable broker would multiply them exponentially. Every copy therefore names its lineage and its
// generation. A worker drops a copy if the broker has confirmed a later generation to it. That never
// drops the latest generation, so one copy always remains.

const lineagesMax = 16_384

// lineage places a message among the parked copies that descend from one delivery.
type lineage struct {
	root       uint32         // random
	generation uint32         // 0 unless the message is a parked copy with a valid field
	shared     *sharedLineage // nil if no other copy can have the root
}

type lineageKey struct {
	eventID string
	root    uint32
}

type sharedLineage struct {
	publishing chan struct{} // a lock, because duplicates are due at the same moment
	confirmed  atomic.Uint32 // the latest generation that the broker has confirmed
}

func (j *job) readLineage() lineage {
	if !j.Parked || j.identity.ID == "" {
		return lineage{root: rand.Uint32()}
	}
	var l lineage
	fields, _ := url.ParseQuery(j.parkedHeader()) // identity.Decode reports an invalid header
	if _, err := fmt.Sscanf(fields.Get("copy"), "%x.%d", &l.root, &l.generation); err != nil || l.generation == 0 || l.generation >= 1e9 {
		return lineage{root: rand.Uint32()}
	}
	l.shared = j.lineages.update(lineageKey{j.identity.ID, l.root}, lineagesMax, func(shared *sharedLineage) *sharedLineage {
		if shared == nil {
			shared = &sharedLineage{publishing: make(chan struct{}, 1)}
		}
		return shared
	})
	return l
}

// encodeNext returns the text to append to a copy's HeaderIdentity. sdk/vectors/README.md defines it.
func (l lineage) encodeNext() string { return fmt.Sprintf("&copy=%x.%d", l.root, l.generation+1) }

// superseded reports whether a later copy of this parked message exists.
func (l lineage) superseded() bool {
	return l.shared != nil && l.shared.confirmed.Load() > l.generation
}

func (l lineage) confirmNext() {
	if l.shared != nil {
		l.shared.confirmed.Store(l.generation + 1)
	}
}

// lockLineage waits while a duplicate publishes. A job keeps the lock through its retries, because each
// unconfirmed try may leave one more duplicate. One that is ending goes on without the lock, and so does a
// last delivery, which a crash would lose.
func (j *job) lockLineage() {
	l := &j.lineage
	if l.shared == nil || j.place.publishing {
		return
	}
	select {
	case l.shared.publishing <- struct{}{}:
		j.place.publishing = true
		return
	default:
	}
	if j.state.AtLimit() {
		return
	}
	j.window.yield(j)
	select {
	case l.shared.publishing <- struct{}{}:
		j.place.publishing = true
	case <-j.Revoked:
	case <-j.stopping.Done():
	}
}

func (j *job) unlockLineage() {
	if j.place.publishing {
		j.place.publishing = false
		<-j.lineage.shared.publishing
	}
}
