package arbiter

import (
	"hash/maphash"
	"sync/atomic"

	"github.com/warifu/warifu/storage/claim"
)

// stepCacheSlots bounds the cache. An entry is usually under 100 bytes, and at most 15 KiB.
const stepCacheSlots = 1 << 13

// stepCache remembers the steps that each grant has last saved, so that its next save needs no read.
// The store checks that guess. A wrong one costs a second pass.
type stepCache struct {
	seed  maphash.Seed
	slots [stepCacheSlots]atomic.Pointer[cachedSteps]
}

type cachedSteps struct {
	attempt claim.AttemptID
	steps   []byte
}

func (c *stepCache) slot(t *claim.Transition) *atomic.Pointer[cachedSteps] {
	return &c.slots[maphash.Comparable(c.seed, t.Attempt)%stepCacheSlots]
}

// guess bases a save on its grant's last known steps.
func (c *stepCache) guess(t *claim.Transition) {
	if known := c.slot(t).Load(); known != nil && known.attempt == t.Attempt {
		t.Steps.Base = known.steps
	}
}

func (c *stepCache) put(t *claim.Transition, steps []byte) {
	c.slot(t).Store(&cachedSteps{t.Attempt, steps})
}
