package journal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
	"github.com/warifu/warifu/storage/claim"
)

// Entry is one claim that received UNPROTECTED.
type Entry struct {
	// Time is the time of the decision. If it is 0, Append uses the current time.
	Time claim.Time
	// Key identifies the event, within the caller's authenticated tenant.
	Key claim.Key
	// Attempt is required for reconciliation. If the client sent none, it is the ID that the server
	// generated.
	Attempt claim.AttemptID
	// Digests are the request's content digests.
	Digests []claim.Digest
	// KeyID and RequestID identify the API key and the request, for investigations.
	KeyID     string
	RequestID string
}

// Limits of one Append. Package claim sets the limits on keys and digests.
const (
	EntriesMax        = claim.BatchItemsMax
	KeyIDBytesMax     = 64
	RequestIDBytesMax = 64

	schemeBytesMax = claim.SchemeCharsMax * utf8.UTFMax
	// entryBytesMax bounds an encoded entry; lengths and numbers take at most ten bytes.
	entryBytesMax = 10*8 + len(claim.AttemptID{}) + claim.ConsumerCharsMax + claim.EventIDBytesMax +
		claim.DigestsMax*(20+schemeBytesMax+claim.DigestBytesMax) + KeyIDBytesMax + RequestIDBytesMax
	bodyBytesMax = EntriesMax * entryBytesMax
)

// validate requires an attempt ID, and field lengths that the decoder accepts.
func (e *Entry) validate() error {
	var errs []error
	checkLength := func(field string, got, minLen, maxLen int) {
		if got < minLen || got > maxLen {
			errs = append(errs, fmt.Errorf("%w: %s has length %d, but must have %d-%d", ErrInvalid, field, got, minLen, maxLen))
		}
	}
	checkLength("Key.Consumer", len(e.Key.Consumer), 1, claim.ConsumerCharsMax)
	checkLength("Key.EventID", len(e.Key.EventID), 1, claim.EventIDBytesMax)
	checkLength("Digests", len(e.Digests), 0, claim.DigestsMax)
	checkLength("KeyID", len(e.KeyID), 0, KeyIDBytesMax)
	checkLength("RequestID", len(e.RequestID), 0, RequestIDBytesMax)
	for i := range e.Digests {
		checkLength("Digests.Scheme", len(e.Digests[i].Scheme), 1, schemeBytesMax)
		checkLength("Digests.Value", len(e.Digests[i].Value), 0, claim.DigestBytesMax)
	}
	if e.Attempt.IsZero() {
		errs = append(errs, fmt.Errorf("%w: Attempt is missing", ErrInvalid))
	}
	return errors.Join(errs...)
}

// encode converts entries to one batch for the log file. Entry.Time defaults to the given time.
func encode(entries []Entry, now claim.Time) (filelog.Batch, error) {
	if len(entries) > EntriesMax {
		return filelog.Batch{}, fmt.Errorf("%w: %d entries exceed the limit of %d", ErrInvalid, len(entries), EntriesMax)
	}
	b := filelog.Batch{Count: len(entries), Oldest: filelog.Never}
	for i := range entries {
		e := &entries[i]
		if err := e.validate(); err != nil {
			return filelog.Batch{}, err
		}
		at := cmp.Or(e.Time, now)
		b.Body = appendEntry(b.Body, e, at)
		b.Oldest = min(b.Oldest, int64(at))
	}
	return b, nil
}

// decodeEntries decodes a batch. Package filelog has already verified the checksum, so an error
// means that the batch was written in another format.
func decodeEntries(body []byte, count int) ([]Entry, error) {
	f := filelog.NewFields(body)
	out := make([]Entry, 0, count)
	for range count {
		out = append(out, readEntry(f))
	}
	if !f.Whole() {
		return nil, ErrDamaged
	}
	return out, nil
}

func oldestTime(body []byte, count int) (int64, error) {
	entries, err := decodeEntries(body, count)
	at := filelog.Never
	for i := range entries {
		at = min(at, int64(entries[i].Time))
	}
	return at, err
}

// appendEntry encodes e, with the given timestamp in place of e.Time.
func appendEntry(b []byte, e *Entry, at claim.Time) []byte {
	b = binary.AppendVarint(b, int64(at))
	b = binary.AppendVarint(b, int64(e.Key.Tenant))
	b = filelog.AppendText(b, e.Key.Consumer)
	b = filelog.AppendText(b, e.Key.EventID)
	b = append(b, e.Attempt[:]...)
	b = binary.AppendUvarint(b, uint64(len(e.Digests)))
	for i := range e.Digests {
		b = filelog.AppendText(b, e.Digests[i].Scheme)
		b = filelog.AppendText(b, string(e.Digests[i].Value))
	}
	b = filelog.AppendText(b, e.KeyID)
	return filelog.AppendText(b, e.RequestID)
}

func readEntry(f *filelog.Fields) (e Entry) {
	e.Time = claim.Time(f.Number())
	e.Key.Tenant = claim.TenantID(f.Number())
	e.Key.Consumer = string(f.Text(claim.ConsumerCharsMax))
	e.Key.EventID = string(f.Text(claim.EventIDBytesMax))
	copy(e.Attempt[:], f.Take(len(e.Attempt)))
	if n := f.Length(claim.DigestsMax); n > 0 {
		e.Digests = make([]claim.Digest, n)
	}
	for i := range e.Digests {
		e.Digests[i].Scheme = string(f.Text(schemeBytesMax))
		e.Digests[i].Value = append([]byte{}, f.Text(claim.DigestBytesMax)...)
	}
	e.KeyID = string(f.Text(KeyIDBytesMax))
	e.RequestID = string(f.Text(RequestIDBytesMax))
	return e
}
