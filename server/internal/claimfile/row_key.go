// Package claimfile is the CSV format in which people decide about claims in doubt. The CLI and the
// console only pass the file's bytes, so this is its only implementation.
//
// Spreadsheets rewrite cells that look like numbers, dates or formulas, and may save in another
// encoding. A row's claim is therefore named by its row key, a checksummed word that they leave
// alone. The other cells are for people. They must still agree with the key, because a decision was
// made about the event ID that the person saw.
package claimfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/warifu/warifu/storage/claim"
)

const (
	keyPrefix     = "row_"
	checksumBytes = 8
	numbersBytes  = 16
)

var keyEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// rowKey encodes a grant. The checksum detects accidents. It is no signature, because the server
// checks the caller's access to each claim.
func rowKey(k claim.Key, fence claim.Fence) string {
	b := binary.BigEndian.AppendUint64(nil, uint64(k.Tenant)) //nolint:gosec // only the bit pattern matters
	b = binary.BigEndian.AppendUint64(b, uint64(fence))       //nolint:gosec // only the bit pattern matters
	b = fmt.Appendf(b, "%s %s", k.Consumer, k.EventID)
	sum := sha256.Sum256(b)
	return keyPrefix + keyEncoding.EncodeToString(append(sum[:checksumBytes], b...))
}

func parseRowKey(text string) (k claim.Key, fence claim.Fence, ok bool) {
	raw, err := keyEncoding.DecodeString(strings.TrimPrefix(strings.ToLower(text), keyPrefix))
	if err != nil || len(raw) < checksumBytes+numbersBytes {
		return k, 0, false
	}
	b := raw[checksumBytes:]
	if sum := sha256.Sum256(b); !bytes.Equal(sum[:checksumBytes], raw[:checksumBytes]) {
		return k, 0, false
	}
	k.Tenant = claim.TenantID(binary.BigEndian.Uint64(b)) //nolint:gosec // only the bit pattern matters
	k.Consumer, k.EventID, ok = strings.Cut(string(b[numbersBytes:]), " ")
	return k, claim.Fence(binary.BigEndian.Uint64(b[numbersBytes/2:])), ok //nolint:gosec // only the bit pattern matters
}
