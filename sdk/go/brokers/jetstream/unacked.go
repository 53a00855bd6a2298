package jetstream

import (
	"sync"
	"time"
)

// unacked holds the stream sequences of the source's messages that this worker has, in any of its sessions.
type unacked struct {
	mu        sync.Mutex
	created   time.Time // of the consumer that has delivered them
	sequences map[uint64]struct{}
}

// follow forgets the messages of a deleted consumer, which are neither acknowledged nor released.
func (u *unacked) follow(created time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !created.Equal(u.created) || u.sequences == nil {
		u.created, u.sequences = created, map[uint64]struct{}{}
	}
}

func (u *unacked) add(sequence uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.sequences[sequence] = struct{}{}
}

func (u *unacked) remove(sequence uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.sequences, sequence)
}

func (u *unacked) count() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.sequences)
}
