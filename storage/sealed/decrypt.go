package sealed

import (
	"context"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// An encrypted ("sealed") completion carries its encryption header, including a nonce, in its
// ContentType. Its body, metadata and Sum are encrypted. Sum is the hash by which a resent completion
// is recognized.

// decryptFound replaces f's completion with its plaintext. If the store call that returned f wrote
// a completion, the last two arguments are that completion before and after encryption. Otherwise
// they are nil.
func (s *Store) decryptFound(ctx context.Context, f *storage.Found, given, stored *claim.Completion) {
	rec := &f.Record
	if len(rec.StepResults) > 0 {
		rec.StepResults = s.openSteps(ctx, rec)
	}
	if f.Err != nil || rec.Completion == nil {
		return
	}
	// Update the count of results whose body was dropped for lack of an encryption key, but only if
	// this call wrote the record. f.Applied normally tells us that. InsertOrGet never sets it, so
	// its writes are recognized by a completion time equal to the time of the call, f.Now.
	if stored != nil && storedWithoutKey(stored) && storedWithoutKey(rec.Completion) && (f.Applied || rec.EndedAt == f.Now) {
		s.count.unkept.Add(1)
	}
	// If this call wrote the completion, we still have its plaintext. Use that, because decryption
	// could fail if the key is unavailable. Equal ContentTypes prove that the write is ours, since
	// each contains a random nonce.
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

// openOrOmit decrypts a record's completion. On failure it returns the completion without its body
// and private metadata, so that the event still counts as completed. The last argument is the
// caller's own completion, or nil.
func (s *Store) openOrOmit(ctx context.Context, rec *claim.Record, given *claim.Completion) *claim.Completion {
	stored := rec.Completion
	switch {
	case storedWithoutKey(stored):
		return standIn(stored, claim.Unreadable, given)
	case !isSealed(stored.ContentType) && s.shreddedPlaintext(rec):
		s.count.shredded.Add(1)
		return standIn(stored, claim.Shredded, given)
	case !hasReservedPrefix(stored.ContentType):
		return stored
	}
	c, err := s.open(ctx, rec)
	if err == nil {
		return c
	}
	reason := s.omissionFor(ctx, &rec.Key, err)
	if c != nil { // only the body is corrupt; decrypting Sum authenticated the other fields
		return c.Without(reason)
	}
	return standIn(stored, reason, given)
}

// shreddedPlaintext reports whether a shred covers a completion that was stored unencrypted. No key
// protects it, so only its age tells.
func (s *Store) shreddedPlaintext(rec *claim.Record) bool {
	at := s.keys.LastShred(rec.Key.Tenant, rec.Key.Consumer)
	return at != 0 && rec.EndedAt <= at && hasPrivateContent(rec.Completion)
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

// standIn returns what to serve for a completion that cannot be decrypted. If the caller sent a
// completion, its Sum is copied to the stand-in, so that a resend counts as the same result instead
// of a conflict. Its metadata is not copied, because another attempt would get it back as the result.
func standIn(stored *claim.Completion, reason claim.Omission, given *claim.Completion) *claim.Completion {
	c := *stored
	c.ContentType, c.Sum, c.Body = originalContentType(c.ContentType), [32]byte{}, nil
	// Any other reason tells the client that the metadata is whole. Entries that 0.2.0
	// stored unencrypted are withheld too.
	if c.Omitted == claim.NotOmitted || hasPrivateMetadata(stored) {
		c.Omitted, c.Metadata = reason, statusEntries(stored.Metadata)
	}
	if given != nil {
		c.Sum = given.Sum
	}
	return &c
}

// withoutKey returns what to store when no encryption key is available: the completion without its
// body and private metadata. It drops Sum too, because a short body could be guessed from its hash.
func withoutKey(c *claim.Completion) *claim.Completion {
	stored := c.Without(claim.Unreadable)
	stored.ContentType, stored.Metadata, stored.Sum = escape(c.ContentType), statusEntries(c.Metadata), [32]byte{}
	return stored
}

// storedWithoutKey reports whether withoutKey produced c.
func storedWithoutKey(c *claim.Completion) bool {
	return c.Omitted == claim.Unreadable && c.Sum == [32]byte{} && !isSealed(c.ContentType)
}
