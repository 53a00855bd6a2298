package tenant

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// undeclaredMax bounds the names that a Syncer remembers. A forgotten name costs one more Load.
const undeclaredMax = 1 << 14

type consumerName struct {
	tenant claim.TenantID
	name   string
}

// firstUse is when a request first named an undeclared consumer on this server.
type firstUse struct {
	loadsStarted int64
	at           time.Time
}

type undeclaredNames struct {
	mu   sync.RWMutex
	uses map[consumerName]firstUse
}

// Confirm reports whether the cache has been reloaded since this server first saw an undeclared
// consumer name. Until then the name may be a new alias, and treating it as a new consumer would
// repeat its events. Read the tenant from the Directory again afterwards.
//
// Only calls within LoadTimeout of the first one wait for a reload, so an outage delays few calls.
func (s *Syncer) Confirm(ctx context.Context, tenant claim.TenantID, name string) bool {
	use := s.firstUse(consumerName{tenant, name})
	if s.lastLoaded.Load() > use.loadsStarted {
		return true
	}
	s.mu.Lock()
	polling := s.mu.running
	s.mu.Unlock()
	if !polling { // the caller of First decides when to load
		return true
	}
	left := LoadTimeout - s.cfg.Clock().Sub(use.at)
	if left <= 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, min(left, LoadTimeout))
	defer cancel()
	return s.Refresh(ctx) == nil
}

func (s *Syncer) firstUse(key consumerName) firstUse {
	names := &s.undeclared
	names.mu.RLock()
	use, ok := names.uses[key]
	names.mu.RUnlock()
	if ok {
		return use
	}
	use = firstUse{loadsStarted: s.loads.Load(), at: s.cfg.Clock()}
	names.mu.Lock()
	defer names.mu.Unlock()
	if names.uses == nil || len(names.uses) >= undeclaredMax {
		names.uses = map[consumerName]firstUse{}
	}
	names.uses[consumerName{key.tenant, strings.Clone(key.name)}] = use // the name shares the request's memory
	return use
}
