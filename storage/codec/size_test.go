package codec

import (
	"testing"

	"github.com/warifu/warifu/storage/claim"
)

// RecordBytes counts what the Append functions write, so a store can compute it without
// decoding. An absent part adds nothing. The body's size is an argument.
func TestRecordBytesCountsTheEncodedParts(t *testing.T) {
	t.Parallel()
	many, pairs := maxDigestsAndMetadata()
	k := claim.Key{Tenant: 1 << 40, Consumer: "cons", EventID: "évent"}
	base := int64(RecordBytesFixed + 4 + 6) // bytes of the consumer name and the event ID
	for name, c := range map[string]struct {
		rec       claim.Record
		bodyBytes int64
		want      int64
	}{
		"bare":             {claim.Record{Key: k}, 0, base},
		"one digest":       {claim.Record{Key: k, Digests: many[:1]}, 0, base + int64(len(AppendDigests(nil, many[:1])))},
		"all digests":      {claim.Record{Key: k, Digests: many}, 0, base + int64(len(AppendDigests(nil, many)))},
		"progress":         {claim.Record{Key: k, Progress: make([]byte, 30)}, 0, base + 30},
		"empty completion": {claim.Record{Key: k, Completion: &claim.Completion{}}, 0, base + int64(len(AppendMetadata(nil, nil)))},
		"completion": {
			claim.Record{Key: k, Completion: &claim.Completion{ContentType: "text/plain", Metadata: pairs, Body: []byte("is not asked")}},
			1 << 20, base + 10 + int64(len(AppendMetadata(nil, pairs))) + 1<<20,
		},
	} {
		if got := RecordBytes(&c.rec, c.bodyBytes); got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}
