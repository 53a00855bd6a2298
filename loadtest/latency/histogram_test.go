package latency_test

import (
	"encoding/base64"
	"encoding/json"
	"math"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/latency"
)

func TestHistogramIsAccurateToThreeDigitsAndClampsExtremes(t *testing.T) {
	t.Parallel()
	var h, empty latency.Histogram
	if empty.Count() != 0 || empty.Quantile(0.99) != 0 || empty.Max() != 0 {
		t.Error("an empty histogram has a nonzero count, quantile or maximum")
	}
	empty.Reset()
	for i := range 1000 {
		h.Record(time.Duration(i+1) * time.Millisecond)
	}
	near := func(what string, got, want time.Duration) {
		t.Helper()
		if math.Abs(float64(got-want)) > float64(want)/1000 {
			t.Errorf("%s is %v, want %v to three digits", what, got, want)
		}
	}
	near("median", h.Quantile(0.5), 500*time.Millisecond)
	near("p99", h.Quantile(0.99), 990*time.Millisecond)
	near("p99.9", h.Quantile(0.999), 999*time.Millisecond)
	near("maximum", h.Max(), time.Second)
	var edges latency.Histogram
	for _, d := range []time.Duration{-time.Second, 0, time.Nanosecond, 3 * time.Hour, math.MaxInt64} {
		edges.Record(d)
	}
	if edges.Count() != 5 || edges.Quantile(0.5) != 0 {
		t.Errorf("count %d, median %v; want 5 and 0", edges.Count(), edges.Quantile(0.5))
	}
	near("the clamped maximum", edges.Max(), time.Hour)
}

func TestMergeAddsSamplesWithoutSharingState(t *testing.T) {
	t.Parallel()
	var a, b, none latency.Histogram
	a.Record(time.Millisecond)
	b.Record(3 * time.Millisecond)
	b.Record(5 * time.Millisecond)
	a.Merge(&b)
	a.Merge(&none)
	none.Merge(&b)
	if a.Count() != 3 || b.Count() != 2 || none.Count() != 2 || a.Quantile(0.5).Round(time.Millisecond) != 3*time.Millisecond {
		t.Errorf("counts %d, %d and %d, median %v; want 3, 2, 2 and 3ms", a.Count(), b.Count(), none.Count(), a.Quantile(0.5))
	}
	b.Reset()
	if b.Count() != 0 || a.Count() != 3 || none.Count() != 2 {
		t.Error("Reset must empty only its own histogram, not those that merged it")
	}
}

func TestHistogramSurvivesAJSONRoundTrip(t *testing.T) {
	t.Parallel()
	var h latency.Histogram
	for i := range 10_000 {
		h.Record(time.Duration(i*i) * time.Microsecond)
	}
	text, err := json.Marshal(struct{ H latency.Histogram }{h})
	if err != nil {
		t.Fatal(err)
	}
	var got struct{ H latency.Histogram }
	if err := json.Unmarshal(text, &got); err != nil {
		t.Fatal(err)
	}
	for _, q := range []float64{0, 0.01, 0.5, 0.9, 0.99, 0.999, 1} {
		if got.H.Quantile(q) != h.Quantile(q) {
			t.Errorf("quantile %v: %v, want %v", q, got.H.Quantile(q), h.Quantile(q))
		}
	}
	got.H.Merge(&h)
	if got.H.Count() != 2*h.Count() {
		t.Error("merging into the decoded histogram did not double its count")
	}
	if text, err := json.Marshal(latency.Histogram{}); err != nil || string(text) != `""` {
		t.Errorf("an empty histogram encodes as %s, %v; want an empty string", text, err)
	}
	if err := json.Unmarshal([]byte(`""`), &got.H); err != nil || got.H.Count() != 0 {
		t.Errorf("decoding an empty string: error %v, want an empty histogram", err)
	}
	got.H.Record(time.Second) // must not panic
}

// Histograms come from report files, which are untrusted. One that decodes must be usable.
func FuzzUnmarshal(f *testing.F) {
	var h latency.Histogram
	h.Record(time.Second)
	text, err := json.Marshal(h)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(string(text))
	f.Add(`7`)
	f.Add(`"HISTFAAAAAB4nJJpmSzMwMDAxAABzFCaEUoz2X+AMIKZAEARAtM="`)
	f.Add(`"` + base64.StdEncoding.EncodeToString(make([]byte, 100)) + `"`)
	f.Fuzz(func(t *testing.T, text string) {
		var h latency.Histogram
		if h.UnmarshalJSON([]byte(text)) != nil {
			return
		}
		h.Record(time.Second)
		if h.Quantile(0.5) < 0 {
			t.Errorf("%q: median = %v, want at least 0", text, h.Quantile(0.5))
		}
	})
}
