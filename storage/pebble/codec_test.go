package pebble

import (
	"bytes"
	"testing"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// The sample has the layout of store formats 2 and 3, which have no progress.
func TestRecordWithoutProgressKeepsItsEncoding(t *testing.T) {
	t.Parallel()
	stored := bytes.Join([][]byte{
		{1, 8, 2, 0}, make([]byte, 16), {4, 1}, // format, flags, state, takeover, attempt ID, version, attempt
		{20, 0, 0, 2, 4, 6, 0, 22}, {0, 0, 0, 0, 0}, // times and policy
		{0}, {1, 'h'}, // digests and history
	}, nil)
	want := claim.Record{
		Version: 2, State: claim.Released, Attempt: 1, Fence: 10, History: []byte("h"),
		ClaimedAt: 10, GrantedAt: 10, LeaseUntil: 11, HoldUntil: 12, ExpiresAt: 13, EndedAt: 11,
	}
	got := claim.Record{Progress: []byte("of the previous record")}
	if _, err := decodeRecord(&got, claim.Key{}, stored); err != nil || !storagetest.SameRecord(got, want) {
		t.Errorf("decoded %+v, %v; want %+v", got, err, want)
	}
	if encoded := appendRecord(nil, &want, false); !bytes.Equal(encoded, stored) {
		t.Errorf("encoded as %v, want %v", encoded, stored)
	}
}
