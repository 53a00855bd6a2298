// Package latency records how long things took, in histograms that can be merged
// and written down whole.
package latency

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// What a histogram tells apart: microseconds, to three digits, up to an hour.
// What took longer counts as an hour.
const (
	unit   = time.Microsecond
	most   = int64(time.Hour / unit)
	digits = 3
)

// Histogram is durations. It is not safe for concurrent use. The zero value is
// empty and ready.
type Histogram struct{ h *hdrhistogram.Histogram }

func (h *Histogram) made() *hdrhistogram.Histogram {
	if h.h == nil {
		h.h = hdrhistogram.New(1, most, digits)
	}
	return h.h
}

// Record notes a duration. Negative ones are 0.
func (h *Histogram) Record(d time.Duration) {
	// The only error is a value out of range.
	_ = h.made().RecordValue(min(max(int64(d/unit), 0), most))
}

// Count is how many durations were recorded.
func (h *Histogram) Count() int64 {
	if h.h == nil {
		return 0
	}
	return h.h.TotalCount()
}

// Quantile is the duration that a share of all, 0-1, did not exceed; 0 when there
// are none.
func (h *Histogram) Quantile(share float64) time.Duration {
	if h.Count() == 0 {
		return 0
	}
	return time.Duration(h.h.ValueAtQuantile(share*100)) * unit
}

// Mean is the average; 0 when there are none.
func (h *Histogram) Mean() time.Duration {
	if h.Count() == 0 {
		return 0
	}
	return time.Duration(h.h.Mean() * float64(unit))
}

// Max is the longest.
func (h *Histogram) Max() time.Duration { return h.Quantile(1) }

// Merge adds what another has.
func (h *Histogram) Merge(other *Histogram) {
	if other.Count() > 0 {
		h.made().Merge(other.h)
	}
}

// Reset empties it and keeps its memory.
func (h *Histogram) Reset() {
	if h.h != nil {
		h.h.Reset()
	}
}

// MarshalJSON writes the histogram whole, in the compressed form that HdrHistogram
// tools read (V2, base64).
func (h Histogram) MarshalJSON() ([]byte, error) {
	if h.Count() == 0 {
		return []byte(`""`), nil
	}
	text, err := h.h.Encode(hdrhistogram.V2CompressedEncodingCookieBase)
	if err != nil {
		return nil, fmt.Errorf("write histogram: %w", err)
	}
	return json.Marshal(string(text))
}

// UnmarshalJSON reads what MarshalJSON wrote.
func (h *Histogram) UnmarshalJSON(b []byte) error {
	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return fmt.Errorf("read histogram: %w", err)
	}
	if text == "" {
		h.h = nil
		return nil
	}
	read, err := hdrhistogram.Decode([]byte(text))
	if err != nil {
		return fmt.Errorf("read histogram: %w", err)
	}
	if read.LowestTrackableValue() != 1 || read.HighestTrackableValue() != most || read.SignificantFigures() != digits {
		return errors.New("read histogram: not a load test histogram")
	}
	h.h = read
	return nil
}
