package consumer

import (
	"encoding/hex"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

// The loop stores its own state, such as crash markers and retry schedules, as events. Workers of
// every SDK and version must derive the same IDs for them.
func TestBookkeepingEventIDsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	var v struct {
		EventID      string `json:"event_id"`
		Root, Digest string
		Attempt      uint32
		Number       int
		Names        map[string]string
	}
	data, err := os.ReadFile("../testdata/vectors/consumer/bookkeeping.json")
	if err == nil {
		err = json.Unmarshal(data, &v)
	}
	if err != nil {
		t.Fatal(err)
	}
	root, _ := strconv.ParseUint(v.Root, 16, 32)
	digest, _ := hex.DecodeString(v.Digest)
	// The vector lists one ID of each kind. The order does not matter.
	got := []string{
		markerID(v.EventID, false), markerID(v.EventID, true), retryMarkerID(v.EventID, v.Number), reuseRecordID(digest),
		crashRecordID(v.EventID, delivery.TriedRecord, lineage{root: 7}, v.Attempt), savedScheduleID(v.EventID, int(v.Attempt)), activeLeaseID(v.EventID),
		sharedCompletionID(v.EventID), keyedSourceID(v.EventID),
	}
	for record := range crashRecordNames {
		got = append(got, crashRecordID(v.EventID, record, lineage{root: uint32(root), generation: 1}, v.Attempt))
	}
	slices.Sort(got)
	if want := slices.Sorted(maps.Values(v.Names)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
