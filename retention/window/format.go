package window

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// Text formats a duration exactly, with days as the largest unit: "4d", "1d 12h", "1m 30s",
// "250ms".
func Text(d time.Duration) string {
	if d < 0 {
		return "-" + Text(-max(d, math.MinInt64+1)) // negating MinInt64 would overflow
	}
	var parts []string
	for _, unit := range []struct {
		size time.Duration
		name string
	}{{24 * time.Hour, "d"}, {time.Hour, "h"}, {time.Minute, "m"}} {
		if n := d / unit.size; n > 0 {
			parts = append(parts, strconv.FormatInt(int64(n), 10)+unit.name)
			d %= unit.size
		}
	}
	if d > 0 || len(parts) == 0 {
		parts = append(parts, d.String())
	}
	return strings.Join(parts, " ")
}
