package input

import (
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"
)

const day = 24 * time.Hour

var (
	durationTerm  = regexp.MustCompile(`^(\d+\.?\d*|\.\d+) *([A-Za-z]+) *`)
	durationUnits = map[string]time.Duration{
		"w": 7 * day, "week": 7 * day, "weeks": 7 * day,
		"d": day, "day": day, "days": day,
		"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
		"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
		"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
		"ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond,
	}
)

// Duration parses Go durations and also days, weeks and unit names: "1d12h", "2w",
// "90 minutes". A day is 24 hours.
func Duration(text string) (time.Duration, error) {
	rest := clean(text)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	rest = strings.ReplaceAll(rest, "µs", "us")
	var total time.Duration
	for previous := time.Duration(math.MaxInt64); ; {
		term := durationTerm.FindStringSubmatch(rest)
		var unit time.Duration
		if term != nil && term[2] != "M" { // could mean months
			unit = durationUnits[strings.ToLower(term[2])]
		}
		if unit == 0 || unit >= previous {
			return 0, errorf(ErrSyntax, "%q is not a duration such as 30s, 36h, 7d, 1d12h or 2w", text)
		}
		d, ok := scale(term[1], unit)
		if !ok || d > math.MaxInt64-total {
			return 0, errorf(ErrRange, "%q is longer than 290 years", text)
		}
		total, previous, rest = total+d, unit, rest[len(term[0]):]
		if rest == "" {
			return total, nil
		}
	}
}

// scale multiplies a unit by a decimal number without floating point, so that 0.1d is exactly
// 2h24m.
func scale(number string, unit time.Duration) (time.Duration, bool) {
	base := min(unit, time.Hour)
	symbol := strings.TrimPrefix(FormatDuration(base), "1") // "1h" gives "h"
	d, err := time.ParseDuration(number + symbol)
	factor := int64(unit / base)
	return d * time.Duration(factor), err == nil && int64(d) <= math.MaxInt64/factor
}

// FormatDuration formats d in a short form that Duration reads back.
func FormatDuration(d time.Duration) string {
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

// Time parses an ISO 8601 date with an optional time and zone. The default time is
// midnight and the default zone is UTC, so the result does not depend on the machine.
func Time(text string) (time.Time, error) {
	date, clock, _ := strings.Cut(strings.Replace(strings.ToUpper(clean(text)), " ", "T", 1), "T")
	clock = strings.ReplaceAll(strings.TrimSuffix(clock, "UTC"), " ", "")
	for _, layout := range []string{"", "15:4:5", "15:4"} {
		for _, zone := range []string{"", "Z07:00", "Z0700", "Z07"} {
			if t, err := time.Parse("2006-1-2T"+layout+zone, date+"T"+clock); err == nil {
				return t, nil
			}
		}
	}
	return time.Time{}, errorf(ErrSyntax, "%q is not a date such as 2027-01-31 or a time such as 2027-01-31T12:00:00Z", text)
}
