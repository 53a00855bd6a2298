package delivery

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
	"time"
)

// A message that waits for a retry is copied to a retry queue, with its schedule in a header. An
// invalid header decodes as no schedule.
func TestScheduleHeaderRoundTripsAsInTheSharedVectors(t *testing.T) {
	t.Parallel()
	var vectors struct {
		Format, Now, Period int64
		Valid               []struct{ Header, Encoded string }
		Invalid             []string
	}
	data, err := os.ReadFile("../../testdata/vectors/schedules.json")
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(&vectors)
	}
	if err != nil || vectors.Format != 1 || len(vectors.Valid) == 0 {
		t.Fatalf("no vectors: %v", err)
	}
	for _, header := range vectors.Invalid {
		vectors.Valid = append(vectors.Valid, struct{ Header, Encoded string }{header, ""})
	}
	for _, v := range vectors.Valid {
		if got := DecodeSchedule(v.Header, time.UnixMilli(vectors.Now), time.Duration(vectors.Period)*time.Millisecond).Encode(); got != v.Encoded {
			t.Errorf("%s: got %q, want %q", v.Header, got, v.Encoded)
		}
	}
}
