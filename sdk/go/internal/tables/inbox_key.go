package tables

import (
	"crypto/sha256"
	"encoding/binary"
)

// InboxKey returns the primary key of an inbox row. The parts are length-prefixed, so
// different keys never hash the same bytes.
func InboxKey(tenant, consumer, id string) []byte {
	joined := make([]byte, 0, 256)
	for _, part := range []string{tenant, consumer, id} {
		joined = binary.BigEndian.AppendUint32(joined, uint32(len(part))) //nolint:gosec // far below 4 GiB
		joined = append(joined, part...)
	}
	sum := sha256.Sum256(joined)
	return sum[:]
}
