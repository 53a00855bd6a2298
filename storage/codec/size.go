package codec

import (
	"encoding/binary"

	"github.com/warifu/warifu/storage/claim"
)

// RecordBytesFixed is the nominal overhead of a record: timestamps, policy, attempt, checksum and
// expiry index entry. Real disk usage depends on the engine. Quotas and usage reports use this
// number, so that they agree across stores.
const RecordBytesFixed = 200

// RecordBytes returns a record's size for quotas and usage reports. bodyBytes is the stored size of
// the result body, which need not be loaded in r.
func RecordBytes(r *claim.Record, bodyBytes int64) int64 {
	n := RecordBytesFixed + bodyBytes + int64(len(r.Key.Consumer)+len(r.Key.EventID))
	n += digestsBytes(r.Digests) + int64(len(r.Progress)+len(r.StepResults))
	if r.Completion != nil {
		n += int64(len(r.Completion.ContentType)) + metadataBytes(r.Completion.Metadata)
	}
	return n
}

// digestsBytes returns the encoded size of ds. An empty set counts as 0, because some drivers store
// nothing for it.
func digestsBytes(ds []claim.Digest) int64 {
	if len(ds) == 0 {
		return 0
	}
	n := uvarintBytes(len(ds))
	for i := range ds {
		n += textBytes(len(ds[i].Scheme)) + textBytes(len(ds[i].Value))
	}
	return n
}

func metadataBytes(ps []claim.Pair) int64 {
	n := uvarintBytes(len(ps))
	for i := range ps {
		n += textBytes(len(ps[i].Name)) + textBytes(len(ps[i].Value))
	}
	return n
}

// textBytes returns the encoded size of an n-byte value.
func textBytes(n int) int64 { return uvarintBytes(n) + int64(n) }

func uvarintBytes(n int) int64 {
	var buf [binary.MaxVarintLen64]byte
	return int64(binary.PutUvarint(buf[:], uint64(n)))
}
