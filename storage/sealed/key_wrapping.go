package sealed

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Data keys encrypt stored results. Each is kept in the registry row of its owner, a tenant or
// consumer, wrapped (encrypted) by a key-encryption key (KEK), which may be a remote service.

// wrapAAD returns the additional authenticated data for wrapping a data key. It includes the owner
// and the key's ID, so a wrapped key that is copied to another row cannot be unwrapped.
func (o owner) wrapAAD(id uint32) []byte {
	aad := append([]byte(nil), "warifu data key\x00"...)
	aad = binary.BigEndian.AppendUint64(aad, uint64(o.tenant)) //nolint:gosec // only the bit pattern matters
	aad = binary.BigEndian.AppendUint32(aad, id)
	return append(aad, o.consumer...)
}

// secret returns an unwrapped data key. Concurrent callers share one KEK call. A failed call is not
// repeated for the configured RetryAfter.
func (r *Ring) secret(ctx context.Context, o owner, k registry.DataKey) (DataKey, error) {
	id := secretID{o, k.ID}
	r.mu.RLock()
	dk, ok := r.mu.secrets[id]
	r.mu.RUnlock()
	if ok {
		return dk, nil
	}
	err := r.unwrapping.do(ctx, id, func() error { return r.unwrap(context.WithoutCancel(ctx), id, k) })
	if err != nil {
		return DataKey{}, fmt.Errorf("unwrap a data key: %w: %v", storage.ErrUnavailable, err) //nolint:errorlint // a failed read must match only ErrUnavailable
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	if dk, ok = r.mu.secrets[id]; !ok { // the key was just shredded (destroyed), or the cache was cleared
		return DataKey{}, fmt.Errorf("unwrap a data key: %w (the key was just evicted from the cache)", storage.ErrUnavailable)
	}
	return dk, nil
}

var errBackoff = errors.New("a recent attempt failed; waiting before the next retry")

func (r *Ring) unwrap(ctx context.Context, id secretID, k registry.DataKey) error {
	kek := r.keks[k.KEK]
	if kek == nil {
		return fmt.Errorf("the key-encryption key %q is not configured", k.KEK)
	}
	if r.inBackoff(id, k.KEK) {
		return errBackoff
	}
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	plain, err := kek.Unwrap(ctx, k.Wrapped, id.wrapAAD(k.ID))
	dk := DataKey{ID: k.ID}
	if err == nil && (len(plain) != len(dk.secret) || copy(dk.secret[:], plain) != len(plain)) {
		err = fmt.Errorf("the data key has an invalid length of %d bytes", len(plain))
	}
	if err != nil {
		r.startBackoff(id, k.KEK, ctx.Err() != nil)
		r.cfg.Logger.WarnContext(ctx, "cannot unwrap a data key",
			slog.String("kek", k.KEK), slog.String("owner", id.String()), slog.Any("error", err))
		return err
	}
	r.cacheSecret(id, dk)
	return nil
}

// cacheSecret caches an unwrapped key, unless it has been shredded meanwhile.
func (r *Ring) cacheSecret(id secretID, dk DataKey) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.cache.Load().live(id) {
		return
	}
	if len(r.mu.secrets) >= SecretsMax {
		clear(r.mu.secrets)
	}
	r.mu.secrets[id] = dk
}

func (r *Ring) inBackoff(id secretID, kek string) bool {
	now := r.cfg.Clock()
	r.mu.RLock()
	defer r.mu.RUnlock()
	return now.Before(r.mu.keyBackoff[id]) || now.Before(r.mu.kekBackoff[kek])
}

// startBackoff suspends KEK calls for a data key after a failure. After a timeout, it suspends all
// calls to that KEK, so that a batch does not wait for one timeout per data key.
func (r *Ring) startBackoff(id secretID, kek string, timedOut bool) {
	until := r.cfg.Clock().Add(r.cfg.RetryAfter)
	r.mu.Lock()
	defer r.mu.Unlock()
	if timedOut {
		r.mu.kekBackoff[kek] = until
		return
	}
	if len(r.mu.keyBackoff) >= SecretsMax {
		clear(r.mu.keyBackoff)
	}
	r.mu.keyBackoff[id] = until
}

func (r *Ring) wrap(ctx context.Context, kek KEK, o owner, dk DataKey, created claim.Time) (registry.DataKey, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	wrapped, err := kek.Wrap(ctx, dk.secret[:], o.wrapAAD(dk.ID))
	if err != nil {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			r.startBackoff(secretID{}, kek.ID(), true)
		}
		return registry.DataKey{}, fmt.Errorf("wrap a data key with %q: %w: %v", kek.ID(), storage.ErrUnavailable, err) //nolint:errorlint // nothing was written, so match only ErrUnavailable
	}
	return registry.DataKey{ID: dk.ID, Wrapped: wrapped, KEK: kek.ID(), Created: created}, nil
}

// singleflight merges concurrent calls that have the same key.
type singleflight[K comparable] struct {
	mu       sync.Mutex
	inFlight map[K]*flight
}

type flight struct {
	done chan struct{}
	err  error
}

// do runs the callback, or waits for the one already running for the same key. ctx bounds only that
// wait, so the callback needs its own timeout.
func (s *singleflight[K]) do(ctx context.Context, key K, fn func() error) error {
	s.mu.Lock()
	if s.inFlight == nil {
		s.inFlight = map[K]*flight{}
	}
	if other, ok := s.inFlight[key]; ok {
		s.mu.Unlock()
		select {
		case <-other.done:
			return other.err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	call := &flight{done: make(chan struct{}), err: errors.New("the concurrent call for this key was aborted")}
	s.inFlight[key] = call
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		delete(s.inFlight, key)
		s.mu.Unlock()
		close(call.done)
	}()
	call.err = fn()
	return call.err
}
