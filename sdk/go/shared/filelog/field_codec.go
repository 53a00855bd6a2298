package filelog

import (
	"encoding/binary"
	"math"
)

// AppendText appends the length of s as a uvarint, followed by s, and returns the extended buffer.
func AppendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// Fields decodes values that were written by [AppendText], [binary.AppendVarint] and
// [binary.AppendUvarint]. It checks every length against the remaining input. After the first
// decoding error, its methods return zero values.
type Fields struct {
	b      []byte
	failed bool
}

// NewFields returns a decoder for b. The slices that it returns share b's memory.
func NewFields(b []byte) *Fields { return &Fields{b: b} }

// Whole reports whether the entire input was decoded without an error.
func (f *Fields) Whole() bool { return !f.failed && len(f.b) == 0 }

// Number reads a varint.
func (f *Fields) Number() int64 {
	n, size := binary.Varint(f.b)
	return consumeVarint(f, n, size)
}

// Unsigned reads a uvarint.
func (f *Fields) Unsigned() uint64 {
	n, size := binary.Uvarint(f.b)
	return consumeVarint(f, n, size)
}

func consumeVarint[N int64 | uint64](f *Fields, n N, size int) N {
	if size <= 0 {
		f.fail()
		return 0
	}
	f.b = f.b[size:]
	return n
}

// Length reads a uvarint. A value greater than limit is a decoding error.
func (f *Fields) Length(limit int) int {
	n := f.Unsigned()
	if n > math.MaxInt32 || int(n) > limit {
		f.fail()
		return 0
	}
	return int(n)
}

// Text reads a value written by [AppendText]. A value longer than limit is a decoding error.
func (f *Fields) Text(limit int) []byte { return f.Take(f.Length(limit)) }

// Take reads n bytes.
func (f *Fields) Take(n int) []byte {
	if n > len(f.b) {
		f.fail()
		return nil
	}
	out := f.b[:n:n]
	f.b = f.b[n:]
	return out
}

func (f *Fields) fail() { f.failed, f.b = true, nil }
