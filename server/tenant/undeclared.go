package tenant

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// An undeclared consumer name may be an alias that this server has not loaded yet, and treating it
// as a new consumer would repeat its events. A name that has records cannot become an alias, so the
// server remembers those names. For any other, it reloads the cache first.

const (
	// undeclaredMax bounds the remembered names. A forgotten name costs one more Load.
	undeclaredMax = 1 << 14
	// recordsKept is well within the retention of an undeclared consumer.
	recordsKept = claim.WindowDefault
	// recordsRenewed is the age from which a name should be noted again.
	recordsRenewed = time.Hour
)

var errLoadsFailing = errors.New("the latest reload of tenants and keys failed")

type consumerName struct {
	tenant claim.TenantID
	name   string
}

type undeclaredNames struct {
	mu    sync.RWMutex
	noted map[consumerName]time.Time
}

// HasRecords reports whether NoteRecord has shown that an undeclared name is no alias. If renew is
// true, the caller should note the name's next record.
func (s *Syncer) HasRecords(tenant claim.TenantID, name string, now time.Time) (known, renew bool) {
	s.undeclared.mu.RLock()
	defer s.undeclared.mu.RUnlock()
	at, ok := s.undeclared.noted[consumerName{tenant, name}]
	age := now.Sub(at)
	return ok && age < recordsKept, !ok || age >= recordsRenewed
}

// NoteRecord remembers that a record is stored under an undeclared name.
func (s *Syncer) NoteRecord(tenant claim.TenantID, name string, now time.Time) {
	names := &s.undeclared
	names.mu.Lock()
	defer names.mu.Unlock()
	if names.noted == nil || len(names.noted) >= undeclaredMax {
		names.noted = map[consumerName]time.Time{}
	}
	names.noted[consumerName{tenant, strings.Clone(name)}] = now // the name shares the request's memory
}

// RefreshForName is like Refresh for a request with an unknown name. It fails at once while Loads
// are failing, so that an outage delays few calls. It does nothing unless Run was called.
func (s *Syncer) RefreshForName(ctx context.Context) error {
	s.mu.Lock()
	polling := s.mu.running
	s.mu.Unlock()
	switch {
	case !polling:
		return nil
	case s.failing.Load():
		return errLoadsFailing
	}
	ctx, cancel := context.WithTimeout(ctx, LoadTimeout)
	defer cancel()
	return s.Refresh(ctx)
}
