package sqlstore

import (
	"strings"
	"sync"

	"github.com/warifu/warifu/storage/claim"
)

// lockedKeysMax bounds the keys that are remembered as locked.
const lockedKeysMax = 4096

// lockedKeys remembers the keys that were locked when last checked. A later batch runs without such
// keys, and then checks them. Otherwise every batch with one would wait for the full lock timeout.
type lockedKeys struct {
	mu struct {
		sync.RWMutex
		keys map[claim.Key]bool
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
	if !locked {
		delete(l.mu.keys, k)
		return
	}
	if l.mu.keys == nil || len(l.mu.keys) >= lockedKeysMax {
		l.mu.keys = map[claim.Key]bool{}
	}
	k.Consumer, k.EventID = strings.Clone(k.Consumer), strings.Clone(k.EventID) // they share memory with the request
	l.mu.keys[k] = true
}
