package sealed

import (
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// compressBytesMin is the smallest body that is worth zstd's overhead and CPU time.
	compressBytesMin = 512
	// compressedPercentMax is the largest compressed size that is kept, relative to the original.
	compressedPercentMax = 90
	// zstdWorkers bounds concurrent compressions, and separately decompressions, because every zstd
	// worker retains its buffers.
	zstdWorkers = 4
)

// The encoder and decoder are shared and created lazily. They start no goroutines, because they do
// not stream. The decoder limits its output to ResultBytesMax, whatever size a frame declares.
var (
	encoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(zstdWorkers),
			zstd.WithWindowSize(claim.ResultBytesMax), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
	})
	decoder = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderConcurrency(zstdWorkers), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxMemory(claim.ResultBytesMax), zstd.WithDecoderMaxWindow(claim.ResultBytesMax))
	})
)

// compress returns the compressed body, or nil if compression does not pay off.
func compress(body []byte) []byte {
	if len(body) < compressBytesMin || len(body) > claim.ResultBytesMax {
		return nil
	}
	enc, err := encoder()
	if err != nil {
		return nil
	}
	compressed := enc.EncodeAll(body, make([]byte, 0, len(body)))
	if len(compressed) > len(body)*compressedPercentMax/100 {
		return nil
	}
	return compressed
}

func decompress(compressed []byte) ([]byte, error) {
	dec, err := decoder()
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	body, err := dec.DecodeAll(compressed, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: cannot decompress a result: %v", storage.ErrDamaged, err) //nolint:errorlint // zstd's errors are not part of the API
	}
	return body, nil
}
