package storecopy

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
	"github.com/warifu/warifu/storage/transfer"
)

// Summary describes a store's contents. It does not depend on the order of the
// items, which differs between drivers.
type Summary struct {
	Records      int64    `json:"records"`
	ResultBytes  int64    `json:"resultBytes"`
	RegistryRows int64    `json:"registryRows"`
	AuditEntries int64    `json:"auditEntries"`
	KeyUses      int64    `json:"keyUses"`
	Notes        int64    `json:"notes"`
	ActivityRows int64    `json:"activityRows"`
	Checksum     Checksum `json:"checksum"`

	topFence claim.Fence
}

// Checksum is the sum of all items' SHA-256 digests, added as four 64-bit integers.
type Checksum [sha256.Size / 8]uint64

func (c Checksum) String() string { return fmt.Sprintf("%016x%016x%016x%016x", c[0], c[1], c[2], c[3]) }

// MarshalText implements encoding.TextMarshaler.
func (c Checksum) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

func (c *Checksum) add(item []byte) {
	digest := sha256.Sum256(item)
	for i := range c {
		c[i] += binary.BigEndian.Uint64(digest[8*i:])
	}
}

func (s *Summary) add(b *transfer.Batch) {
	var item []byte
	for i := range b.Records {
		r := &b.Records[i]
		item = appendRecord(item[:0], r)
		s.Checksum.add(item)
		s.topFence = max(s.topFence, r.Fence)
		if r.Completion != nil {
			s.ResultBytes += int64(len(r.Completion.Body))
		}
	}
	if b.Revision != nil {
		addEach(&s.Checksum, *b.Revision)
	}
	s.Records += int64(len(b.Records))
	s.RegistryRows += addEach(&s.Checksum, b.Rows...)
	s.AuditEntries += addEach(&s.Checksum, b.Audit...)
	s.KeyUses += addEach(&s.Checksum, b.KeyUses...)
	s.Notes += addEach(&s.Checksum, b.Notes...)
	for _, row := range b.Activity {
		item = binary.AppendVarint(append(item[:0], "activity"...), int64(row.Tenant))
		item = codec.AppendBytes(codec.AppendBytes(item, row.Key), row.Value)
		s.Checksum.add(item)
	}
	s.ActivityRows += int64(len(b.Activity))
}

// addEach hashes registry items in their %#v form. That is slow but covers every field, and the
// items are few. All drivers return empty JSON documents as nil, so they print alike.
func addEach[T any](c *Checksum, items ...T) int64 {
	for _, item := range items {
		c.add(fmt.Appendf(nil, "%#v", item))
	}
	return int64(len(items))
}

// appendRecord encodes every field of r for the checksum. Durations are in microseconds, the
// precision of store time and of the SQL databases.
func appendRecord(b []byte, r *claim.Record) []byte {
	p, hold := &r.Policy, int64(0)
	if p.Hold {
		hold = 1
	}
	for _, n := range [...]int64{
		int64(r.Key.Tenant), r.Version, int64(r.State), int64(codec.Takeover(r)), int64(r.Attempt), int64(r.Fence), int64(r.EventTime),
		int64(r.ClaimedAt), int64(r.GrantedAt), int64(r.LeaseUntil), int64(r.HoldUntil), int64(r.ExpiresAt), int64(r.EndedAt),
		hold, int64(p.AttemptsMax), p.Window.Microseconds(), p.Retention.Microseconds(), p.HoldMax.Microseconds(), int64(p.ResultBytesMax),
	} {
		b = binary.AppendVarint(b, n)
	}
	b = codec.AppendBytes(codec.AppendBytes(b, r.Key.Consumer), r.Key.EventID)
	b = codec.AppendDigests(append(b, r.AttemptID[:]...), r.Digests)
	b = codec.AppendBytes(codec.AppendBytes(b, r.History), r.Progress)
	b = append(codec.AppendBytes(codec.AppendBytes(b, r.Steps), r.StepResults), byte(r.StepState))
	if c := r.Completion; c != nil {
		b = append(append(b, byte(c.Outcome), byte(c.Omitted)), c.Sum[:]...)
		b = codec.AppendBytes(codec.AppendMetadata(codec.AppendBytes(b, c.ContentType), c.Metadata), c.Body)
	}
	return b
}
