package consumer

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
	"time"
)

func TestScheduleVectors(t *testing.T) {
	t.Parallel()
	var vectors struct {
		Format, Now, Period int64
		Valid               []struct{ Header, Encoded string }
		Invalid             []string
	}
	data, err := os.ReadFile("../../vectors/schedules.json")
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
		if got := decodeSchedule(v.Header, time.UnixMilli(vectors.Now), time.Duration(vectors.Period)*time.Millisecond).encode(); got != v.Encoded {
			t.Errorf("%s: got %q, want %q", v.Header, got, v.Encoded)
		}
	}
}

func TestCreditSkipsCostlyRunsButForTheLast(t *testing.T) {
	t.Parallel()
	p, now := retryPolicy{period: time.Hour, delay: time.Second, maxAttempts: 5}, time.Now()
	first := schedule{}.failed(p, true, now, now, 0)
	for credit, wait := range map[time.Duration]time.Duration{10 * time.Minute: 5 * time.Minute, 20 * time.Minute: 40 * time.Minute, time.Hour: 0} {
		if s := first.credited(p, credit, now); s.next.Sub(now) != wait || s.costly >= p.maxAttempts {
			t.Errorf("after %v: %d costly runs, and the next in %v", credit, s.costly, s.next.Sub(now))
		}
	}
}
