package tables

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/warifu/warifu/sdk/go/sqltx"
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

// InboxKeys returns the parameter of a statement that selects rows by their keys. PostgreSQL gets an
// array, and SQLite the keys in one blob.
func InboxKeys(dialect sqltx.Dialect, keys [][]byte) any {
	if dialect == sqltx.DialectSQLite {
		return bytes.Join(keys, nil)
	}
	return Array(keys)
}
