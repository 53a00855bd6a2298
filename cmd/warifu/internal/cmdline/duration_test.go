package cmdline

import (
	"testing"
	"time"
)

// TestLengthsAreReadAsWritten: what FormatDuration writes ParseDuration reads.
func TestLengthsAreReadAsWritten(t *testing.T) {
	t.Parallel()
	for _, d := range []time.Duration{
		time.Nanosecond, time.Second, 90 * time.Second, time.Minute, time.Hour, 90 * time.Minute, 24 * time.Hour, 36 * time.Hour, 48 * time.Hour,
		49 * time.Hour, 400 * 24 * time.Hour, 72*time.Hour + 10*time.Minute, 10*time.Hour + time.Second, 48*time.Hour + time.Millisecond,
	} {
		got, err := ParseDuration(FormatDuration(d))
		if err != nil || got != d {
			t.Errorf("%v is written %q and read %v, %v", d, FormatDuration(d), got, err)
		}
	}
	for d, want := range map[time.Duration]string{10 * time.Minute: "10m", 4 * time.Hour: "4h", 24 * time.Hour: "24h", 84 * time.Hour: "3d12h"} {
		if got := FormatDuration(d); got != want {
			t.Errorf("%v is written %q", d, got)
		}
	}
}

func TestParseDuration(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]time.Duration{
		"0s": 0, "1500ms": 1500 * time.Millisecond, "36h": 36 * time.Hour, "7d": 7 * 24 * time.Hour,
		"1d12h": 36 * time.Hour, "0.5d": 12 * time.Hour, "400d": 400 * 24 * time.Hour, "1d2h30m": 26*time.Hour + 30*time.Minute, "-3s": -3 * time.Second,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q is %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "5", "-1d", "1d2", "7days", "1d1d", "1000000d", "NaNd", "1 d",
		"12h1d", "30m5d", "1h2d3h", "+1d", "1d-12h", "1d+12h", ".d", "100000d2562047h"} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q is taken for %v", text, got)
		}
	}
}
