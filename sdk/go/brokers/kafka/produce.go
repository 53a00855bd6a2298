package kafka

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// chunkBytesMax is how many bytes of records are sent together. It keeps each partition's batch
// below the broker's default size limit.
const chunkBytesMax = 768 << 10

type outgoing struct {
	record *kgo.Record
	codecs []kgo.CompressionCodec // codecs to try if the record is too large
	err    error                  // why Kafka rejected the record or its topic
}

// fallbackCodecs returns the codecs to try if the parked or dead-lettered copy of a record is too
// large. The original may have fit only because its producer compressed it.
func fallbackCodecs(original *kgo.Record) []kgo.CompressionCodec {
	codecs := []kgo.CompressionCodec{kgo.GzipCompression().WithLevel(gzip.BestCompression)}
	switch original.Attrs.CompressionType() {
	case uint8(kgo.CodecSnappy):
		return append(codecs, kgo.SnappyCompression())
	case uint8(kgo.CodecLz4):
		return append(codecs, kgo.Lz4Compression())
	case uint8(kgo.CodecZstd):
		return append(codecs, kgo.ZstdCompression())
	}
	return codecs
}

// writer produces records in order, and finds those that Kafka rejects. Kafka fails a whole batch
// for one bad record, so the writer must control which records are sent together. It therefore
// flushes manually, and nothing else produces through its client.
type writer struct {
	client       *kgo.Client
	compressor   atomic.Pointer[kgo.Compressor]
	uncompressed bool
	loaded       map[string]bool // the topics whose partitions the client knows
}

// options returns the producer options. They keep the user's compression setting, and leave size
// limits to the broker.
func (w *writer) options(configured *kgo.Client) []kgo.Opt {
	compressor, _ := configured.OptValue(kgo.WithCompressor).(kgo.Compressor)
	requestBytes, _ := configured.OptValue(kgo.BrokerMaxWriteBytes).(int32)
	w.compressor.Store(&compressor)
	w.loaded = map[string]bool{}
	return []kgo.Opt{
		kgo.WithCompressor(w), kgo.ProducerBatchMaxBytes(requestBytes), kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ManualFlushing(), kgo.MaxBufferedRecords(2 * chunkBytesMax / recordOverhead), kgo.MaxBufferedBytes(0),
	}
}

// Compress implements kgo.Compressor.
func (w *writer) Compress(dst *bytes.Buffer, src []byte, flags ...kgo.CompressFlag) ([]byte, kgo.CompressionCodecType) {
	if c := *w.compressor.Load(); c != nil && !w.uncompressed {
		return c.Compress(dst, src, flags...)
	}
	return src, kgo.CodecNone
}

// write produces the records, and sets the err field of each one that Kafka rejects. It returns an
// error if the outcome of any record is unknown.
func (w *writer) write(ctx context.Context, records []*outgoing) error {
	first, size := 0, 0
	denied := map[string]error{}
	for i, r := range records {
		// Send a new topic's first record at once. Until the client has loaded the topic's
		// partitions, it could split the records into several batches.
		if size += recordBytes(r.record); size < chunkBytesMax && w.loaded[r.record.Topic] && i < len(records)-1 {
			continue
		}
		// If Kafka rejected a topic in an earlier chunk, fail that topic's remaining records
		// unsent. They could otherwise be stored ahead of the records that failed.
		chunk := slices.DeleteFunc(slices.Clone(records[first:i+1]), func(r *outgoing) bool {
			r.err = denied[r.record.Topic]
			return r.err != nil
		})
		if err := w.bisect(ctx, chunk); err != nil {
			return err
		}
		for _, r := range chunk {
			if rejectsTopic(r.err) {
				denied[r.record.Topic] = r.err
			}
		}
		first, size, w.loaded[r.record.Topic] = i+1, 0, true
	}
	return nil
}

// bisect sends records and narrows down which ones Kafka rejects. One bad record fails its whole
// batch, so bisect resends the failed records in halves.
func (w *writer) bisect(ctx context.Context, records []*outgoing) error {
	if err := w.send(ctx, records); err != nil {
		return err
	}
	if len(records) == 1 {
		return w.recompress(ctx, records[0])
	}
	suspects := slices.DeleteFunc(slices.Clone(records), func(r *outgoing) bool { return !rejectsRecord(r.err) })
	for half := range slices.Chunk(suspects, max(1, (len(suspects)+1)/2)) {
		if err := w.bisect(ctx, half); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) recompress(ctx context.Context, r *outgoing) error {
	defer w.compressor.Store(w.compressor.Load())
	for i := 0; i < len(r.codecs) && exceedsSize(r.err); i++ {
		compressor, err := kgo.DefaultCompressor(r.codecs[i])
		if err != nil {
			return err
		}
		w.compressor.Store(&compressor)
		if err := w.send(ctx, []*outgoing{r}); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) send(ctx context.Context, records []*outgoing) error {
	copies := make([]*kgo.Record, len(records)) // the client modifies them
	for i, r := range records {
		copies[i] = new(*r.record)
	}
	wait := startProducing(ctx, w.client, copies)
	_ = w.client.Flush(ctx) // fails only if ctx is done, which wait also reports
	errs := wait()
	for i, r := range records {
		if r.err = errs[i]; r.err != nil && !rejectsRecord(r.err) && !rejectsTopic(r.err) {
			return fmt.Errorf("produce to %s: %w", r.record.Topic, r.err)
		}
	}
	return nil
}

func exceedsSize(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge)
}

func rejectsRecord(err error) bool {
	return exceedsSize(err) || errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.InvalidTopicException)
}

func rejectsTopic(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.UnknownTopicOrPartition)
}

// produce is like kgo.Client.ProduceSync, but returns as soon as ctx ends. ProduceSync would keep
// waiting, because the client cannot cancel an idempotent request that it has sent.
func produce(ctx context.Context, client *kgo.Client, records []*kgo.Record) []error {
	return startProducing(ctx, client, records)()
}

func startProducing(ctx context.Context, client *kgo.Client, records []*kgo.Record) (wait func() []error) {
	results := make([]chan error, len(records))
	for i, r := range records {
		results[i] = make(chan error, 1)
		client.Produce(ctx, r, func(_ *kgo.Record, err error) { results[i] <- err })
	}
	return func() []error {
		errs := make([]error, len(records))
		for i := range results {
			select {
			case errs[i] = <-results[i]:
			case <-ctx.Done():
				if errs[i] = ctx.Err(); len(results[i]) > 0 {
					errs[i] = <-results[i]
				}
			}
		}
		return errs
	}
}
