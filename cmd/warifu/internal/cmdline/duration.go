package cmdline

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// ParseDuration is time.ParseDuration with a leading number of days, as in
// "1d12h".
func ParseDuration(text string) (time.Duration, error) {
	fault := fmt.Errorf("%q is not a duration such as 30s, 36h, 7d or 1d12h", text)
	days, rest, ok := strings.Cut(text, "d")
	if !ok {
		d, err := time.ParseDuration(text)
		if err != nil {
			return 0, fault
		}
		return d, nil
	}
	// A number alone: what came with units before the days would be taken for days.
	if strings.Trim(days, "0123456789.") != "" || strings.ContainsAny(rest, "+-") {
		return 0, fault
	}
	total, err := time.ParseDuration(days + "h")
	if err != nil || total > daysMax*time.Hour {
		return 0, fault
	}
	total *= 24
	if rest == "" {
		return total, nil
	}
	d, err := time.ParseDuration(rest)
	if err != nil || d > math.MaxInt64-total {
		return 0, fault
	}
	return total + d, nil
}

// daysMax keeps a duration in days within an int64 of nanoseconds.
const daysMax = 100_000

// FormatDuration formats d in a short form that ParseDuration reads back.
func FormatDuration(d time.Duration) string {
	const day = 24 * time.Hour
	text := ""
	if d >= 2*day {
		text = fmt.Sprintf("%dd", d/day)
		if d %= day; d == 0 {
			return text
		}
	}
	rest := d.String()
	if strings.HasSuffix(rest, "m0s") {
		rest = strings.TrimSuffix(rest, "0s")
	}
	if strings.HasSuffix(rest, "h0m") {
		rest = strings.TrimSuffix(rest, "0m")
	}
	return text + rest
}
