package sqlstore

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// cursorPos is a decoded pagination cursor: the expiry time and key of the record after which a
// scan resumes. Scans that are not ordered by time store a shard number or a flag in the expiry
// field.
type cursorPos struct {
	expiry claim.Time
	key    claim.Key
}

// A cursor's first byte identifies the operation that issued it.
const (
	listCursor       = 'L'
	sweepCursor      = 'S'
	lapseCursor      = 'D'
	tallyCursor      = 'T'
	purgeCursor      = 'P'
	unfinishedCursor = 'N'
	auditCursor      = 'A'
	rowCursor        = 'R' // lists of findings or jobs; the next byte is a registry.Kind that says which
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (p cursorPos) encode(kind byte) []byte {
	b := binary.AppendVarint([]byte{kind}, int64(p.expiry))
	b = binary.AppendVarint(b, int64(p.key.Tenant))
	b = codec.AppendBytes(codec.AppendBytes(b, p.key.Consumer), p.key.EventID)
	return appendChecksum(b)
}

// decodeCursor returns storage.ErrCursor for an invalid cursor. An empty one starts the scan.
func decodeCursor(kind byte, b []byte) (cursorPos, error) {
	if len(b) == 0 {
		return cursorPos{}, nil
	}
	body, ok := cursorBody(b, kind)
	if !ok {
		return cursorPos{}, storage.ErrCursor
	}
	r := codec.NewReader(body)
	p := cursorPos{expiry: claim.Time(r.Varint())}
	p.key.Tenant = claim.TenantID(r.Varint())
	p.key.Consumer, p.key.EventID = string(r.Bytes()), string(r.Bytes())
	if !r.Done() {
		return cursorPos{}, storage.ErrCursor
	}
	return p, nil
}

// appendChecksum ensures that a truncated or mistyped cursor is not taken for another position.
func appendChecksum(b []byte) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// cursorBody verifies a cursor's prefix and checksum, and returns the bytes between them.
func cursorBody(b []byte, prefix ...byte) (body []byte, ok bool) {
	end := len(b) - crc32.Size
	if end < 0 || binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil, false
	}
	return bytes.CutPrefix(b[:end], prefix)
}
