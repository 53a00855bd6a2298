package pebble

import (
	"encoding/binary"
	"hash/crc32"
)

// The on-disk format of the write-ahead log. The log is a series of files, called segments. Each
// has a header and then one frame for every disk sync. Headers and frames are written twice, in
// separate blocks, so that one corrupt copy loses nothing.
const (
	blockBytes       = 4096
	frameMagic       = 0x57617266 // "Warf"
	segmentMagic     = 0x57617273 // "Wars"
	frameHeader      = 32
	frameSeals       = 1              // flag: this frame ends (seals) its segment, and the log continues in the next
	firstFrameOffset = 2 * blockBytes // after the two copies of the segment header
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type frame struct {
	nonce uint64 // must match segmentHeader.nonce
	first uint64 // sequence number of the first commit; in a sealing frame, of the next commit
	seals bool
	body  []byte
	size  int // bytes in one copy, including padding
}

var zeroBlock [blockBytes]byte

// finishFrame fills in the header at the start of b, and appends padding and the second copy.
func finishFrame(b []byte, nonce, first uint64, seals bool) []byte {
	binary.LittleEndian.PutUint32(b, frameMagic)
	binary.LittleEndian.PutUint32(b[8:], uint32(len(b)-frameHeader))
	var flags uint32
	if seals {
		flags = frameSeals
	}
	binary.LittleEndian.PutUint32(b[12:], flags)
	binary.LittleEndian.PutUint64(b[16:], first)
	binary.LittleEndian.PutUint64(b[24:], nonce)
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	b = append(b, zeroBlock[:padding(len(b))]...)
	return append(b, b...)
}

func padding(n int) int { return (blockBytes - n%blockBytes) % blockBytes }

// parseFrame parses one copy of a frame at the start of b, and reports whether it is valid.
func parseFrame(b []byte) (frame, bool) {
	if len(b) < frameHeader || binary.LittleEndian.Uint32(b) != frameMagic {
		return frame{}, false
	}
	n := int(binary.LittleEndian.Uint32(b[8:]))
	if n > len(b)-frameHeader {
		return frame{}, false
	}
	if crc32.Checksum(b[8:frameHeader+n], castagnoli) != binary.LittleEndian.Uint32(b[4:]) {
		return frame{}, false
	}
	size := frameHeader + n
	return frame{
		nonce: binary.LittleEndian.Uint64(b[24:]),
		first: binary.LittleEndian.Uint64(b[16:]),
		seals: binary.LittleEndian.Uint32(b[12:])&frameSeals != 0,
		body:  b[frameHeader:size],
		size:  size + padding(size),
	}, true
}

// segmentHeader starts a segment. Every frame of the segment repeats the header's random nonce,
// which clients never see. Recovery can therefore ignore old frames in a reused file, and bytes in
// a client's result that imitate a frame.
type segmentHeader struct {
	number uint64
	size   int64
	nonce  uint64
}

const headerLen = 32

func (h segmentHeader) block() []byte {
	b := make([]byte, blockBytes)
	binary.LittleEndian.PutUint32(b, segmentMagic)
	binary.LittleEndian.PutUint64(b[8:], h.number)
	binary.LittleEndian.PutUint64(b[16:], uint64(h.size))
	binary.LittleEndian.PutUint64(b[24:], h.nonce)
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:headerLen], castagnoli))
	return b
}

func parseHeader(b []byte) (segmentHeader, bool) {
	if len(b) < headerLen || binary.LittleEndian.Uint32(b) != segmentMagic ||
		crc32.Checksum(b[8:headerLen], castagnoli) != binary.LittleEndian.Uint32(b[4:]) {
		return segmentHeader{}, false
	}
	return segmentHeader{
		number: binary.LittleEndian.Uint64(b[8:]),
		size:   int64(binary.LittleEndian.Uint64(b[16:])),
		nonce:  binary.LittleEndian.Uint64(b[24:]),
	}, true
}
