package filelog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// A log file has a header and then one frame for each appended batch of records. Sizes are in
// bytes, and numbers are little-endian.
//
//	header  magic 4 | CRC-32C of the rest 4 | version 4 | 0 4 | first cursor 8 | nonce 8
//	frame   magic 4 | CRC-32C of the rest 4 | body bytes 4 | records 4 | nonce 8 | first cursor 8 | durable 8 | body
//
// "first cursor" is the sequence number of the first record in the file or frame. "durable" is how
// many bytes of the file were synced before the frame was written. Every frame repeats the header's
// nonce, which is random and never exposed, so a record cannot be crafted to look like a frame.
const (
	headerMagic      = 0x5775_4a68
	frameMagic       = 0x5775_4a66
	formatVersion    = 1
	headerBytes      = 32
	frameHeaderBytes = 40
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type header struct {
	first Cursor
	nonce uint64
}

func (h header) encode() []byte {
	b := make([]byte, headerBytes)
	binary.LittleEndian.PutUint32(b, headerMagic)
	binary.LittleEndian.PutUint32(b[8:], formatVersion)
	binary.LittleEndian.PutUint64(b[16:], uint64(h.first))
	binary.LittleEndian.PutUint64(b[24:], h.nonce)
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	return b
}

var errVersion = errors.New("the file was written by a newer version of this program")

func parseHeader(b []byte) (header, error) {
	if len(b) < headerBytes || binary.LittleEndian.Uint32(b) != headerMagic ||
		crc32.Checksum(b[8:headerBytes], castagnoli) != binary.LittleEndian.Uint32(b[4:]) {
		return header{}, ErrDamaged
	}
	if binary.LittleEndian.Uint32(b[8:]) != formatVersion {
		return header{}, errVersion
	}
	return header{first: Cursor(binary.LittleEndian.Uint64(b[16:])), nonce: binary.LittleEndian.Uint64(b[24:])}, nil
}

type frame struct {
	nonce   uint64
	first   Cursor
	durable int64
	count   int
	body    []byte
}

func (f *frame) append(b []byte) []byte {
	at := len(b)
	b = append(b, make([]byte, frameHeaderBytes)...)
	b = append(b, f.body...)
	h := b[at:]
	binary.LittleEndian.PutUint32(h, frameMagic)
	binary.LittleEndian.PutUint32(h[8:], uint32(len(f.body))) //nolint:gosec // at most BatchBytesMax
	binary.LittleEndian.PutUint32(h[12:], uint32(f.count))    //nolint:gosec // at most BatchRecordsMax
	binary.LittleEndian.PutUint64(h[16:], f.nonce)
	binary.LittleEndian.PutUint64(h[24:], uint64(f.first))
	binary.LittleEndian.PutUint64(h[32:], uint64(f.durable)) //nolint:gosec // a file's size
	binary.LittleEndian.PutUint32(h[4:], crc32.Checksum(h[8:], castagnoli))
	return b
}

// Size returns the bytes that a batch with an n-byte body occupies in a file.
func Size(n int) int64 { return frameHeaderBytes + int64(n) }

// parseFrame parses the frame at the start of b, and reports whether it is valid.
func (c *Config) parseFrame(b []byte, nonce uint64) (frame, bool) {
	if len(b) < frameHeaderBytes || binary.LittleEndian.Uint32(b) != frameMagic || binary.LittleEndian.Uint64(b[16:]) != nonce {
		return frame{}, false
	}
	n, count := binary.LittleEndian.Uint32(b[8:]), binary.LittleEndian.Uint32(b[12:])
	if int64(n) > int64(c.BatchBytesMax) || int(n) > len(b)-frameHeaderBytes || int64(count) > int64(c.BatchRecordsMax) {
		return frame{}, false
	}
	end := frameHeaderBytes + int(n)
	if crc32.Checksum(b[8:end], castagnoli) != binary.LittleEndian.Uint32(b[4:]) {
		return frame{}, false
	}
	return frame{
		nonce: nonce, count: int(count), body: b[frameHeaderBytes:end],
		first:   Cursor(binary.LittleEndian.Uint64(b[24:])),
		durable: int64(binary.LittleEndian.Uint64(b[32:])), //nolint:gosec // a checksummed file size
	}, true
}

// scanResult describes the valid part of a file.
type scanResult struct {
	header
	size      int64  // offset after the last complete frame
	next      Cursor // cursor after the last record
	finalized bool   // the last frame is empty, which marks a cleanly closed file
}

// scan calls visit for each frame of the file b, up to the first invalid one.
func (c *Config) scan(b []byte, visit func(*frame) error) (s scanResult, err error) {
	if s.header, err = parseHeader(b); err != nil {
		return s, err
	}
	s.size, s.next = headerBytes, s.first
	for {
		f, ok := c.parseFrame(b[s.size:], s.nonce)
		if !ok {
			return s, nil
		}
		if f.first != s.next || f.durable > s.size {
			return s, ErrDamaged
		}
		if err := visit(&f); err != nil {
			return s, err
		}
		s.size += Size(len(f.body))
		s.next += Cursor(f.count) //nolint:gosec // at most BatchRecordsMax
		s.finalized = f.count == 0
	}
}

// wasDurable reports whether a later frame proves that b[at] was synced. If so, invalid data there
// is corruption, not an incomplete write. It searches for the magic number, because length fields
// may be corrupt.
func (c *Config) wasDurable(b []byte, at int64, nonce uint64) bool {
	magic := binary.LittleEndian.AppendUint32(nil, frameMagic)
	for from := at; ; from++ {
		i := bytes.Index(b[from:], magic)
		if i < 0 {
			return false
		}
		from += int64(i)
		if f, ok := c.parseFrame(b[from:], nonce); ok && f.durable > at {
			return true
		}
	}
}
