//go:build !race

package capacity_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/capacity"
)

func TestAmountFormatsThreeDigitsWithAUnit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value      float64
		unit, want string
	}{
		{0, "", "0"}, {0.1017, "", "0.102"}, {999.6, "", "1,000"}, {20_000, "1/s", "20,000/s"}, {999_999.6, "", "1 million"},
		{5_450_058_040, "", "5.45 billion"}, {0.009826, "vCPU", "0.00983 vCPU"}, {225.7e6, "bit/s", "226 Mbit/s"},
		{999.6e6, "bit/s", "1 Gbit/s"}, {3 << 20, "B/s", "3 MiB/s"},
	} {
		if got := capacity.Amount(c.value, c.unit); got != c.want {
			t.Errorf("%v %s: %q, want %q", c.value, c.unit, got, c.want)
		}
	}
}

func TestMarkdownPlanHasNoRawDurationsExponentsOrBadPlurals(t *testing.T) {
	t.Parallel()
	unreadable := regexp.MustCompile(`\dh0m|\de\+\d|\d{5,}(\.\d+)? bytes|\b1 (servers|copies)`)
	for _, store := range stores {
		d := capacity.Demand{Peak: 20_000, Retention: 14 * 24 * time.Hour, Store: store, ResultBytes: new(100_000.0)}
		var page strings.Builder
		if err := mustPlan(t, d, sampleMeasurement(store)).Markdown(&page); err != nil {
			t.Fatal(err)
		}
		if found := unreadable.FindAllString(page.String(), -1); found != nil || !strings.Contains(page.String(), "(14d + 1h sweep grace)") {
			t.Errorf("%s: want no unreadable text (found %q) and the retention in days, in\n%s", store, found, &page)
		}
	}
}
