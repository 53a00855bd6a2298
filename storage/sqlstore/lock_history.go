package sqlstore

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// lockedKeysMax bounds the keys that are remembered as locked, and those remembered as unlocked.
	lockedKeysMax = 4096
	// takeoverGrace delays a takeover after a lock, which may have kept a live holder from renewing or
	// completing. It outlasts the longest pause between an SDK's resends.
	takeoverGrace = 10 * time.Second
)

var errTakeoverGrace = fmt.Errorf("%w: the record was locked, so its holder gets time to report", storage.ErrBusy)

// lockedKeys remembers the keys that were locked when last checked. A later batch runs without such
// keys, and then checks them. Otherwise every batch with one would wait for the full lock timeout.
type lockedKeys struct {
	now func() time.Time
	mu  struct {
		sync.RWMutex
		keys     map[claim.Key]bool
		unlocked map[claim.Key]time.Time // when a locked key was first found free
	}
}

// among returns the indexes, in order, of the remembered ones among n keys.
func (l *lockedKeys) among(n int, key func(int) *claim.Key) (known []int) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for i := 0; i < n && len(l.mu.keys) > 0; i++ {
		if l.mu.keys[*key(i)] {
			known = append(known, i)
		}
	}
	return known
}

func (l *lockedKeys) set(k claim.Key, locked bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case locked:
		l.mu.keys = putBounded(l.mu.keys, k, true)
	case l.mu.keys[k]:
		delete(l.mu.keys, k)
		l.mu.unlocked = putBounded(l.mu.unlocked, k, l.now())
	}
}

// defersTakeover reports whether the key is locked, or was within takeoverGrace.
func (l *lockedKeys) defersTakeover(k *claim.Key) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	at, unlocked := l.mu.unlocked[*k]
	return l.mu.keys[*k] || unlocked && l.now().Sub(at) < takeoverGrace
}

// putBounded adds an entry, and starts a new map if m is full.
func putBounded[V any](m map[claim.Key]V, k claim.Key, v V) map[claim.Key]V {
	if m == nil || len(m) >= lockedKeysMax {
		m = map[claim.Key]V{}
	}
	k.Consumer, k.EventID = strings.Clone(k.Consumer), strings.Clone(k.EventID) // they share memory with the request
	m[k] = v
	return m
}
