package sealed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Stored results are encrypted with data keys, which are stored wrapped (encrypted) by a
// key-encryption key, or KEK. Shredding a data key destroys it and makes its results unreadable.

const (
	// CallTimeoutDefault is the default of RingConfig.CallTimeout.
	CallTimeoutDefault = 2 * time.Second
	// RetryAfterDefault is the default of RingConfig.RetryAfter.
	RetryAfterDefault = time.Second
	// SecretsMax bounds the cache of unwrapped keys. A full cache is cleared.
	SecretsMax = 1 << 16
	// conflictsMax bounds the tries of a registry write that conflicts with other writers.
	conflictsMax = 8
	// unknownsMax bounds the tries of a registry write that keeps failing with an unknown outcome.
	unknownsMax = 3
)

// RingConfig configures a [Ring].
type RingConfig struct {
	// Registry keeps the wrapped keys. Required.
	Registry registry.Registry
	// KEKs lists every key that may have wrapped a data key. The first is required, and wraps new
	// keys.
	KEKs []KEK
	// Clock is used for key timestamps and backoff. Required.
	Clock func() time.Time
	// CallTimeout bounds each call to a KEK or the registry. 0 selects the default.
	CallTimeout time.Duration
	// RetryAfter is the backoff after a key fails to unwrap or a KEK times out. 0 selects the
	// default.
	RetryAfter time.Duration
	// Logger receives key failures, and never secrets. Nil disables logging.
	Logger *slog.Logger
}

// Ring is a KeyRing that stores its data keys in registry rows. A declared consumer gets a
// dedicated key with its first result. Undeclared consumers share the tenant's key, and their
// results stay readable if they are declared later.
//
// [Ring.Update] fills the ring's cache. On a miss the ring reloads the registry, because another
// server may just have created the key. A key that is still missing counts as shredded.
//
// If another server shreds a key, this server keeps using it until the next Update. In the meantime
// old results remain readable here, and new results are encrypted with the shredded key, so they
// become unreadable too.
type Ring struct {
	cfg  RingConfig
	keks map[string]KEK

	cache      atomic.Pointer[snapshot]
	refreshes  refreshState
	creating   singleflight[owner]
	unwrapping singleflight[secretID]

	mu struct {
		sync.RWMutex
		updated    registry.Revision // revision of the last Update
		secrets    map[secretID]DataKey
		missing    map[secretID]struct{}  // keys that were still missing after reloading the registry
		keyBackoff map[secretID]time.Time // end of each key's backoff
		kekBackoff map[string]time.Time   // end of each KEK's backoff
	}
}

var _ KeyRing = (*Ring)(nil)

// owner identifies a row with data keys: a consumer, or the tenant if consumer is empty.
type owner struct {
	tenant   claim.TenantID
	consumer string
}

func (o owner) String() string {
	if o.consumer == "" {
		return fmt.Sprintf("tenant %d", o.tenant)
	}
	return fmt.Sprintf("consumer %s of tenant %d", o.consumer, o.tenant)
}

type secretID struct {
	owner
	id uint32
}

// NewRing returns a ring with an empty cache.
func NewRing(c RingConfig) (*Ring, error) {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("sealed: "+format, args...))
		}
	}
	c.CallTimeout = cmp.Or(c.CallTimeout, CallTimeoutDefault)
	c.RetryAfter = cmp.Or(c.RetryAfter, RetryAfterDefault)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	check(c.Registry != nil, "Registry is required")
	check(c.Clock != nil, "Clock is required")
	check(c.CallTimeout > 0, "CallTimeout %v is not positive", c.CallTimeout)
	check(c.RetryAfter > 0, "RetryAfter %v is not positive", c.RetryAfter)
	check(len(c.KEKs) > 0, "at least one KEK is required")
	r := &Ring{cfg: c, keks: map[string]KEK{}}
	for _, k := range c.KEKs {
		check(r.keks[k.ID()] == nil, "two KEKs have the ID %q", k.ID())
		r.keks[k.ID()] = k
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	r.cache.Store(newSnapshot())
	r.mu.secrets, r.mu.missing = map[secretID]DataKey{}, map[secretID]struct{}{}
	r.mu.keyBackoff, r.mu.kekBackoff = map[secretID]time.Time{}, map[string]time.Time{}
	return r, nil
}

// DataKey implements KeyRing. The first call for a consumer waits until a key is created and
// stored. Servers that race to create it all end up with the same key.
func (r *Ring) DataKey(ctx context.Context, tenant claim.TenantID, consumer string) (DataKey, error) {
	for range conflictsMax {
		o, keys, ok := r.cache.Load().keysForWrite(tenant, consumer)
		if k, live := newest(keys); ok && live {
			return r.secret(ctx, o, k)
		}
		if err := r.creating.do(ctx, o, func() error { return r.createFirstKey(context.WithoutCancel(ctx), tenant, consumer) }); err != nil {
			return DataKey{}, fmt.Errorf("create a data key: %w: %v",
				storage.ErrUnavailable, err) //nolint:errorlint // must not match ErrUnknown: the key may be stored, but the caller's write was never sent
		}
	}
	return DataKey{}, fmt.Errorf("create a data key: %w (new keys keep being shredded concurrently)", storage.ErrUnavailable)
}

// Open implements KeyRing.
func (r *Ring) Open(ctx context.Context, tenant claim.TenantID, consumer string, id uint32) (DataKey, error) {
	o, k, ok := r.cache.Load().find(tenant, consumer, id)
	if !ok {
		wanted := secretID{owner{tenant, consumer}, id}
		if r.isMissing(wanted) {
			return DataKey{}, ErrShredded
		}
		if err := r.refreshForKey(ctx, wanted); err != nil {
			return DataKey{}, fmt.Errorf("look up a data key: %w: %v", storage.ErrUnavailable, err) //nolint:errorlint // a failed read must match only ErrUnavailable
		}
		cache := r.cache.Load()
		if o, k, ok = cache.find(tenant, consumer, id); !ok && cache.hasUnreadableRow(tenant, consumer) {
			return DataKey{}, fmt.Errorf("a row with data keys cannot be read: %w", storage.ErrUnavailable)
		}
		if !ok {
			r.markMissing(wanted)
			r.cfg.Logger.WarnContext(ctx, "results are encrypted with a data key that no longer exists",
				slog.Int64("tenant", int64(tenant)), slog.String("consumer", consumer), slog.Int64("data_key", int64(id)))
			return DataKey{}, ErrShredded
		}
	}
	if k.Shredded != 0 {
		return DataKey{}, ErrShredded
	}
	return r.secret(ctx, o, k)
}

// refreshForKey reloads the registry to find a key, and backs off after a failure.
func (r *Ring) refreshForKey(ctx context.Context, id secretID) error {
	if r.inBackoff(id, "") {
		return errBackoff
	}
	err := r.refresh(ctx)
	if err != nil {
		r.startBackoff(id, "", false)
	}
	return err
}

func (r *Ring) isMissing(id secretID) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	_, missing := r.mu.missing[id]
	return missing
}

// markMissing remembers that a key does not exist. The entry needs no expiry, because key IDs are
// never reused.
func (r *Ring) markMissing(id secretID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.mu.missing) >= SecretsMax {
		clear(r.mu.missing)
	}
	r.mu.missing[id] = struct{}{}
}
