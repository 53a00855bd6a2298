package sealed

import (
	"context"
	"errors"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// decryptFound replaces f's completion with its plaintext. given is the completion that the caller
// supplied, and stored is the form in which it was sent to the store.
func (s *Store) decryptFound(ctx context.Context, f *storage.Found, given, stored *claim.Completion) {
	rec := &f.Record
	if f.Err != nil || rec.Completion == nil {
		return
	}
	// InsertOrGet never sets Applied, so recognize this call's insert by its timestamp.
	if stored != nil && storedWithoutKey(stored) && storedWithoutKey(rec.Completion) && (f.Applied || rec.EndedAt == f.Now) {
		s.count.unkept.Add(1)
	}
	// Reuse the plaintext of this call's own write, so that it cannot fail for lack of a key.
	// Encrypted content types contain a nonce, so they identify the write.
	if stored != nil && isSealed(stored.ContentType) && stored.ContentType == rec.Completion.ContentType {
		plain := *given
		if plain.Omitted = rec.Completion.Omitted; len(rec.Completion.Body) == 0 {
			plain.Body = nil
		}
		rec.Completion = &plain
		return
	}
	rec.Completion = s.openOrOmit(ctx, rec, given)
}

// openOrOmit decrypts a record's completion. On failure it returns the completion without its body,
// so that the event still counts as completed. given may be nil.
func (s *Store) openOrOmit(ctx context.Context, rec *claim.Record, given *claim.Completion) *claim.Completion {
	stored := rec.Completion
	switch {
	case storedWithoutKey(stored):
		return omitBody(stored, claim.Unreadable, given)
	case !hasReservedPrefix(stored.ContentType):
		return stored
	}
	c, err := s.open(ctx, rec)
	switch {
	case err == nil:
		return c
	case errors.Is(err, ErrShredded):
		s.count.shredded.Add(1)
		return omitBody(stored, claim.Shredded, given)
	case errors.Is(err, storage.ErrDamaged):
		s.count.damaged.Add(1)
		s.omissions.report(ctx, causeCorrupt, &rec.Key, err)
	default:
		s.count.unavailable.Add(1)
		s.omissions.report(ctx, causeUnavailable, &rec.Key, err)
	}
	if c != nil { // only the body is corrupt; the digest authenticated the other fields
		return c.Without(claim.Unreadable)
	}
	return omitBody(stored, claim.Unreadable, given)
}

// open decrypts a record's completion. If only the body is corrupt, it returns the rest along with
// the error.
func (s *Store) open(ctx context.Context, rec *claim.Record) (*claim.Completion, error) {
	if !isSealed(rec.Completion.ContentType) {
		c := *rec.Completion
		c.ContentType = unescape(c.ContentType)
		return &c, nil
	}
	id, err := dataKeyID(rec.Completion.ContentType)
	if err != nil {
		return nil, err
	}
	dk, err := s.keys.Open(ctx, rec.Key.Tenant, rec.Key.Consumer, id)
	if err != nil {
		return nil, err
	}
	c, err := openCompletion(dk, rec)
	if err == nil {
		s.count.opened.Add(1)
	}
	return c, err
}

// omitBody returns a completion whose body and digest are unavailable. A resend cannot be compared
// with it, so it takes the digest of given, and the owner's resend counts as the same result.
func omitBody(stored *claim.Completion, reason claim.Omission, given *claim.Completion) *claim.Completion {
	c := *stored
	c.ContentType, c.Sum, c.Body = originalContentType(c.ContentType), [32]byte{}, nil
	if c.Omitted == claim.NotOmitted {
		c.Omitted = reason
	}
	if given != nil {
		c.Sum = given.Sum
	}
	return &c
}

// withoutKey returns the stored form of a completion that cannot be encrypted. It drops the digest
// too, because a plaintext digest could reveal a short body.
func withoutKey(c *claim.Completion) *claim.Completion {
	w := c.Without(claim.Unreadable)
	w.ContentType, w.Sum = escape(c.ContentType), [32]byte{}
	return w
}

// storedWithoutKey reports whether withoutKey produced c.
func storedWithoutKey(c *claim.Completion) bool {
	return c.Omitted == claim.Unreadable && c.Sum == [32]byte{} && !isSealed(c.ContentType)
}
