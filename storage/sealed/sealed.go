// Package sealed is a storage.Store decorator that encrypts claim results at rest. Drivers handle
// the encrypted completions like any others.
//
// # Encrypted fields
//
// The result's body and metadata are encrypted. So is the body's hash (Completion.Sum), from which
// an attacker could otherwise guess a short body. The outcome, the content type and a few status
// entries of the metadata (see metadata.go) stay readable, but are authenticated. Record keys
// (including event IDs) and payload digests are not encrypted. Nor is a completion that has neither
// a body nor other metadata. It may hold the hash of a body that was too large to store, and
// therefore too large to guess.
//
// # Keys
//
// The cipher is AES-256-GCM. The first key-encryption key wraps the data keys, which are kept in the
// registry, one for each consumer or tenant. Each record uses its own key, derived from a data key.
//
// # Stored format
//
// The stored body is an envelope: a header followed by the ciphertext (see envelope.go). A reserved
// prefix on the content type marks it as encrypted. The envelope itself cannot be the marker,
// because a client could send a body that looks like one. Clients cannot forge the prefix, which
// starts with a control character: the server rejects control characters in content types, and this
// package escapes a forged prefix. Results without the prefix are returned unchanged.
//
// Drivers check Completion.Sum against the stored body, so that field holds the envelope's hash.
// The plaintext's hash is still needed to recognize a resent completion. It is encrypted and stored
// in the content type, which survives even if the driver omits the body, for example because the
// store is full.
//
// The metadata is a third envelope, stored as one metadata entry. A flag in the hash's envelope marks
// it. Without the flag, the metadata is plaintext. Releases up to 0.2.0 reject the flag, and so report
// the result as UNREADABLE instead of replaying it without its metadata.
//
// Size limits apply to the plaintext. A stored body is up to Overhead bytes longer, so a driver may
// store it separately although the plaintext would have fit inside the record.
//
// # Binding
//
// An envelope is bound to its tenant, consumer, event ID and attempt ID, and does not decrypt
// anywhere else. When an operator resolves an in-doubt event, the result has no attempt ID and is
// bound to the fencing token instead. The token cannot be used for all results: a request that
// claims and completes in one step is encrypted before the store assigns its token.
//
// The result of a step is encrypted like a body. It is bound to the step's name instead of an attempt.
//
// # Missing keys
//
// A missing encryption key never turns a completed event into a grant, or into an error that could
// make a consumer fail open. The duplicate is returned without its body, and with only the status
// entries of its metadata. The reason given is SHREDDED if the key was destroyed, or UNREADABLE if it
// is unavailable or decryption fails. Expiring or forgetting a record needs no key.
//
// A worker's completion that cannot be encrypted is stored without these parts, and stays
// UNREADABLE. Rejecting it would let the lease expire and the event run again. An operator's
// resolution fails with storage.ErrUnavailable instead, and can be retried.
//
// If the stored hash is unavailable, a completion that the same attempt resends is assumed to have
// the same result.
//
// # Usage
//
//	ring, err := sealed.NewRing(sealed.RingConfig{Registry: reg, KEKs: keks, Clock: clock})
//	ring.Update(changes) // after every registry Load, including the first
//	store, err = sealed.New(sealed.Config{Store: driver, Keys: ring})
//
// Wrap any bloom.Store around this store. The Bloom filter answers likely duplicates with a read
// instead of an insert, so their results are not encrypted needlessly. Without key-encryption keys
// (KEKs), set Config.WritePlain. Never remove this decorator from a store with encrypted results,
// or clients will receive ciphertext.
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
		steps: func(t *claim.Transition) **claim.StepChange { return &t.Steps },
		key:   func(t *claim.Transition) *claim.Key { return &t.Key },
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
		steps: func(swap *claim.Swap) **claim.StepChange { return &swap.Steps },
		key:   func(swap *claim.Swap) *claim.Key { return &swap.Key },
		completion: func(swap *claim.Swap) (*claim.Completion, binding) {
			if swap.Request != nil && swap.Request.Record != nil {
				return swap.Request.Record, binding{attempt: swap.Request.Attempt}
			}
			return swap.Result, binding{byFence: true, fence: swap.Fence}
		},
		withCompletion: func(swap claim.Swap, c *claim.Completion) claim.Swap {
			if swap.Request == nil || swap.Request.Record == nil {
				swap.Result = c
				return swap
			}
			req := *swap.Request
			req.Record, swap.Request = c, &req
			return swap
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
