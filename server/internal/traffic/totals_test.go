package traffic

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// Running totals must only grow. A new undeclared name counts under Overflow while the row is
// full, and its earlier claims stay there once it gets an entry. Below, -1 means no entry.
func TestTotalsNeverMoveCountsBetweenNames(t *testing.T) {
	t.Parallel()
	var row []byte
	// add gives each name n grants in the given minute, and returns the row's totals.
	add := func(at minute, n int64, names ...string) Rollup {
		t.Helper()
		sums, err := decodeTotals(row)
		if err != nil {
			t.Fatal(err)
		}
		claims := Rollup{}
		for _, name := range names {
			claims[name] = &Counts{claim.Granted: n}
		}
		sums.add(claims, at, func(name string) bool { return name == "declared" })
		row = sums.encode()
		return sums.counts
	}
	granted := func(r Rollup, names ...string) (counts []int64) {
		for _, name := range names {
			c := Counts{claim.Granted: -1}
			if r[name] != nil {
				c = *r[name]
			}
			counts = append(counts, c[claim.Granted])
		}
		return counts
	}
	// Fill the row with the undeclared names "0", "1" and so on, with one grant each.
	for i := range totalsUndeclaredMax {
		add(1, 1, fmt.Sprint(i))
	}
	if got := fmt.Sprint(granted(add(2, 50, "busy", "declared", "0"), "busy", Overflow, "declared", "0", "1")); got != "[-1 50 50 51 1]" {
		t.Errorf("full row: counts = %s, want [-1 50 50 51 1]", got)
	}
	if got := fmt.Sprint(granted(add(2+totalsIdle, 7, "busy"), "busy", Overflow, "declared", "0", "1")); got != "[7 50 50 51 -1]" {
		t.Errorf("after name 1 was idle for a week: counts = %s, want [7 50 50 51 -1]", got)
	}
}

func TestTotalsFitInARow(t *testing.T) {
	t.Parallel()
	var most Counts
	for d := range most {
		most[d] = math.MaxInt64 >> 10
	}
	claims := Rollup{}
	for i := range 2 * TotalsNamesMax {
		claims[fmt.Sprintf("%03d%s", i, strings.Repeat("x", claim.ConsumerCharsMax-3))] = &most
	}
	sums, _ := decodeTotals(nil)
	sums.add(claims, 1<<30, func(string) bool { return true })
	if size := len(sums.encode()); size > activity.ValueBytesMax || len(sums.counts) != TotalsNamesMax+1 {
		t.Errorf("%d names take %d bytes, want TotalsNamesMax+1 names within ValueBytesMax", len(sums.counts), size)
	}
}
