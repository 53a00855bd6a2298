// Package latency provides latency histograms that can be merged and serialized without loss.
package latency

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Histograms record microseconds to three significant digits. Durations above an hour count as an
// hour.
const (
	unit     = time.Microsecond
	valueMax = int64(time.Hour / unit)
	digits   = 3
)

// Histogram is a distribution of durations. The zero value is ready to use. It is not safe for
// concurrent use.
type Histogram struct{ h *hdrhistogram.Histogram }

func (h *Histogram) lazyInit() *hdrhistogram.Histogram {
	if h.h == nil {
		h.h = hdrhistogram.New(1, valueMax, digits)
	}
	return h.h
}

// Record adds a duration. A negative one counts as 0.
func (h *Histogram) Record(d time.Duration) {
	// RecordValue cannot fail, because the value is clamped to its range.
	_ = h.lazyInit().RecordValue(min(max(int64(d/unit), 0), valueMax))
}

// Count is how many durations were recorded.
func (h *Histogram) Count() int64 {
	if h.h == nil {
		return 0
	}
	return h.h.TotalCount()
}

// Quantile returns the q-quantile for q from 0 to 1, or 0 if h is empty.
func (h *Histogram) Quantile(q float64) time.Duration {
	if h.Count() == 0 {
		return 0
	}
	return time.Duration(h.h.ValueAtQuantile(q*100)) * unit
}

// Max returns the longest recorded duration.
func (h *Histogram) Max() time.Duration { return h.Quantile(1) }

// Merge adds the durations of other to h.
func (h *Histogram) Merge(other *Histogram) {
	if other.Count() > 0 {
		h.lazyInit().Merge(other.h)
	}
}

// Reset empties h and keeps its memory for reuse.
func (h *Histogram) Reset() {
	if h.h != nil {
		h.h.Reset()
	}
}

// MarshalJSON encodes h in the compressed format that HdrHistogram tools read (V2, base64).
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
	decoded, err := hdrhistogram.Decode([]byte(text))
	if err != nil {
		return fmt.Errorf("read histogram: %w", err)
	}
	if decoded.LowestTrackableValue() != 1 || decoded.HighestTrackableValue() != valueMax || decoded.SignificantFigures() != digits {
		return errors.New("read histogram: not a load test histogram")
	}
	h.h = decoded
	return nil
}
