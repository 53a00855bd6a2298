package codec

import (
	"bytes"
	"encoding/binary"
	"math"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/storage/claim"
)

func maxDigestsAndMetadata() (many []claim.Digest, pairs []claim.Pair) {
	for i := range claim.DigestsMax {
		many = append(many, claim.Digest{Scheme: strings.Repeat("s", i+1), Value: bytes.Repeat([]byte{byte(i)}, i*9)})
	}
	many[0].Value = nil
	for i := range claim.MetadataMax {
		pairs = append(pairs, claim.Pair{Name: strings.Repeat("n", i+1), Value: strings.Repeat("é", i*70)})
	}
	return many, pairs
}

func TestDigestsAndMetadataSurviveARoundTrip(t *testing.T) {
	t.Parallel()
	many, pairs := maxDigestsAndMetadata()
	for _, ds := range [][]claim.Digest{nil, many[:1], many} {
		for _, ps := range [][]claim.Pair{nil, pairs[:1], pairs} {
			b := AppendMetadata(AppendDigests(nil, ds), ps)
			r := NewReader(b)
			if d := cmp.Diff(ds, r.Digests()); d != "" {
				t.Errorf("digests (-want +got):\n%s", d)
			}
			if d := cmp.Diff(ps, r.Metadata()); d != "" {
				t.Errorf("metadata (-want +got):\n%s", d)
			}
			if !r.Done() {
				t.Errorf("%d digests and %d pairs are not read to the end", len(ds), len(ps))
			}
		}
	}
}

// Each list is a count followed by length-prefixed strings. Stores persist these bytes.
func TestEncodingIsStable(t *testing.T) {
	t.Parallel()
	got := AppendMetadata(AppendDigests(nil, []claim.Digest{{Scheme: "s", Value: []byte{9}}}), []claim.Pair{{Name: "n", Value: ""}})
	if want := []byte{1, 1, 's', 1, 9, 1, 1, 'n', 0}; !bytes.Equal(got, want) {
		t.Errorf("encoding = %v, want %v", got, want)
	}
}

func TestReaderDetectsTruncatedOrTrailingBytes(t *testing.T) {
	t.Parallel()
	many, pairs := maxDigestsAndMetadata()
	whole := AppendMetadata(AppendDigests(nil, many), pairs)
	for n := range whole {
		r := NewReader(whole[:n])
		r.Digests()
		r.Metadata()
		if r.Done() {
			t.Fatalf("Done() = true after only %d of %d bytes", n, len(whole))
		}
	}
	r := NewReader(append(whole, 0))
	r.Digests()
	r.Metadata()
	if r.Done() {
		t.Error("Done() = true despite a trailing byte")
	}
}

func TestReaderRejectsOversizedCountsAndLengths(t *testing.T) {
	t.Parallel()
	r := NewReader(append([]byte{claim.DigestsMax + 1}, make([]byte, 64)...))
	if ds := r.Digests(); ds != nil || r.Done() {
		t.Errorf("read %d digests, want a count above DigestsMax to fail", len(ds))
	}
	r = NewReader([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 2})
	if b := r.Bytes(); b != nil || r.Done() {
		t.Errorf("read %v, want a length beyond the input to fail", b)
	}
}

func TestUint63RejectsOverflow(t *testing.T) {
	t.Parallel()
	b := binary.AppendUvarint(binary.AppendUvarint(nil, math.MaxInt64), math.MaxInt64+1)
	r := NewReader(append(b, 0))
	if n := r.Uint63(); n != math.MaxInt64 || !r.More() {
		t.Errorf("MaxInt64: read %d, more %v; want the value and more input", n, r.More())
	}
	if n := r.Uint63(); n != 0 || r.More() || r.Done() {
		t.Errorf("MaxInt64+1: read %d, more %v, done %v; want 0, false, false", n, r.More(), r.Done())
	}
}
