// Package sealed is a storage.Store decorator that encrypts claim results at rest. Drivers handle
// the encrypted completions like any others.
//
// # Encrypted fields
//
// The body and its digest (Completion.Sum) are encrypted, because the digest would let an attacker
// guess a short body. The outcome, content type and metadata stay readable for listings, but are
// authenticated. Keys, event IDs and payload digests are not encrypted. Neither is a completion
// without a body: at most it has the digest of a result too large to guess.
//
// # Stored format
//
// The body is an envelope (see envelope.go). A reserved prefix on the content type marks it as
// encrypted. The body cannot be the marker, because a client could imitate an envelope. Clients
// cannot forge the prefix: the server rejects control characters in content types, and this package
// escapes the reserved byte. Results without the prefix are returned unchanged.
//
// Drivers check Completion.Sum against the stored body, so they get the envelope's digest. The
// encrypted plaintext digest goes in the content type, so that a resend is recognized even if the
// driver drops the body (STORE_FULL, BATCH_BUDGET).
//
// Size limits apply to the plaintext. A stored body is up to Overhead bytes longer, so one just
// under a driver's inline limit may be stored out of line.
//
// # Binding
//
// An envelope is bound to its tenant, consumer, event ID and attempt ID, and does not decrypt
// anywhere else. An operator's resolution has no attempt ID, and is bound to the fence instead.
// Other writes cannot all use the fence, because a one-shot claim is encrypted before it has one.
//
// # Missing keys
//
// A missing key never turns a completed event into a grant, or into an error that could make a
// consumer fail open. The duplicate is returned without its body: SHREDDED if the key was
// destroyed, or UNREADABLE if it is unavailable or decryption fails. Expiry and forgetting need no
// key.
//
// A worker's completion that cannot be encrypted is stored without its body and digest, and stays
// UNREADABLE. Rejecting it would repeat the side effect after the lease. An operator's resolution
// fails with storage.ErrUnavailable instead, and can be retried.
//
// If the digest is unavailable, the owner's resend is assumed to have the same result.
//
// # Usage
//
//	ring, err := sealed.NewRing(sealed.RingConfig{Registry: reg, KEKs: keks, Clock: clock})
//	ring.Update(changes) // after every registry Load, including the first
//	store, err = sealed.New(sealed.Config{Store: driver, Keys: ring})
//
// Place it inside any bloom.Store, so that claims that the filter turns into reads skip encryption.
// Without key-encryption keys, set Config.WritePlain. Never remove the decorator from a store with
// encrypted results, or clients will receive ciphertext.
package sealed

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Config of a Store.
type Config struct {
	Store storage.Store // required
	// Keys is required unless WritePlain is set. If it is nil, encrypted results are UNREADABLE.
	Keys KeyRing
	// WritePlain stores new results unencrypted. Existing ones are still decrypted.
	WritePlain bool
	// Logger receives rate-limited reports of omitted bodies, never their contents. If it is nil
	// and Keys is a Ring, the ring's Logger and Clock are used.
	Logger *slog.Logger
	// Clock drives the log's rate limit. Required with Logger.
	Clock func() time.Time
}

// Store encrypts the results in the store that it wraps. It is safe for concurrent use.
type Store struct {
	storage.Store
	keys      KeyRing
	plain     bool
	omissions omissionLog

	count struct{ sealed, opened, plainBytes, storedBytes, shredded, unavailable, damaged, unkept atomic.Int64 }
}

var _ storage.Store = (*Store)(nil)

// New returns a decorator of c.Store.
func New(c Config) (*Store, error) {
	var errs []error
	if c.Store == nil {
		errs = append(errs, errors.New("sealed: Store is required"))
	}
	if c.Keys == nil && !c.WritePlain {
		errs = append(errs, errors.New("sealed: Keys is required unless WritePlain is set"))
	}
	if c.Logger != nil && c.Clock == nil {
		errs = append(errs, errors.New("sealed: Clock is required with Logger"))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if c.Keys == nil {
		c.Keys = noKeys{}
	}
	if ring, ok := c.Keys.(*Ring); ok && c.Logger == nil {
		c.Logger, c.Clock = ring.cfg.Logger, ring.cfg.Clock
	}
	return &Store{Store: c.Store, keys: c.Keys, plain: c.WritePlain, omissions: omissionLog{logger: c.Logger, clock: c.Clock}}, nil
}

// Stats are counters since New.
type Stats struct {
	Sealed, Opened          int64 // results encrypted and decrypted
	PlainBytes, StoredBytes int64 // body sizes before and after encryption
	Shredded                int64 // bodies omitted because their key was destroyed
	Unavailable             int64 // bodies omitted, or operator writes rejected, because a key was unavailable
	Damaged                 int64 // bodies omitted because decryption failed
	Unkept                  int64 // completions stored without a body because no key was available
}

// SealStats returns the encryption counters. The Stats method belongs to the wrapped store.
func (s *Store) SealStats() Stats {
	c := &s.count
	return Stats{
		Sealed: c.sealed.Load(), Opened: c.opened.Load(), PlainBytes: c.plainBytes.Load(), StoredBytes: c.storedBytes.Load(),
		Shredded: c.shredded.Load(), Unavailable: c.unavailable.Load(), Damaged: c.damaged.Load(), Unkept: c.unkept.Load(),
	}
}

// InsertOrGet implements storage.Store.
func (s *Store) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	return runBatch(ctx, s, reqs, batchMethod[claim.Request]{
		key: func(r *claim.Request) *claim.Key { return &r.Key },
		completion: func(r *claim.Request) (*claim.Completion, binding) {
			return r.Record, binding{attempt: r.Attempt}
		},
		withCompletion: func(r claim.Request, c *claim.Completion) claim.Request { r.Record = c; return r },
		call:           s.Store.InsertOrGet,
	})
}

// Get implements storage.Store.
func (s *Store) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	return runBatch(ctx, s, keys, batchMethod[claim.Key]{
		key:        func(k *claim.Key) *claim.Key { return k },
		completion: func(*claim.Key) (*claim.Completion, binding) { return nil, binding{} },
		call:       s.Store.Get,
	})
}

// Transition implements storage.Store.
func (s *Store) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return runBatch(ctx, s, ts, batchMethod[claim.Transition]{
		key: func(t *claim.Transition) *claim.Key { return &t.Key },
		completion: func(t *claim.Transition) (*claim.Completion, binding) {
			return t.Completion, binding{attempt: t.Attempt}
		},
		withCompletion: func(t claim.Transition, c *claim.Completion) claim.Transition { t.Completion = c; return t },
		call:           s.Store.Transition,
	})
}

// Replace implements storage.Store.
func (s *Store) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return runBatch(ctx, s, swaps, batchMethod[claim.Swap]{
		key: func(w *claim.Swap) *claim.Key { return &w.Key },
		completion: func(w *claim.Swap) (*claim.Completion, binding) {
			if w.Request != nil && w.Request.Record != nil {
				return w.Request.Record, binding{attempt: w.Request.Attempt}
			}
			return w.Result, binding{byFence: true, fence: w.Fence}
		},
		withCompletion: func(w claim.Swap, c *claim.Completion) claim.Swap {
			if w.Request == nil || w.Request.Record == nil {
				w.Result = c
				return w
			}
			req := *w.Request
			req.Record, w.Request = c, &req
			return w
		},
		call: s.Store.Replace,
	})
}

// List implements storage.Store.
func (s *Store) List(ctx context.Context, l storage.List) (storage.Page, error) {
	page, err := s.Store.List(ctx, l)
	for i := range page.Records {
		if rec := &page.Records[i]; rec.Completion != nil {
			rec.Completion = s.openOrOmit(ctx, rec, nil)
		}
	}
	return page, err
}
