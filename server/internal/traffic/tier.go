package traffic

import "time"

// The shortest and longest time ranges that a traffic report can cover.
const (
	RangeMin = time.Minute
	RangeMax = 30 * 24 * time.Hour
)

// stepsMax limits the number of complete time intervals (steps) in a report.
const stepsMax = 200

// A tier stores the traffic counts at one time resolution, in one row per step.
type tier struct {
	prefix string
	step   time.Duration // length of one row's interval; 0 means a calendar month
	keep   int           // number of rows to retain
}

var (
	seriesTiers = []tier{
		{"t/1m/", time.Minute, stepsMax + 10},
		{"t/10m/", 10 * time.Minute, stepsMax + 10},
		{"t/1h/", time.Hour, stepsMax + 10},
		{"t/6h/", 6 * time.Hour, int(RangeMax/(6*time.Hour)) + 10},
	}
	// monthTier stores totals only, without a breakdown by consumer.
	monthTier = tier{"t/month/", 0, 25}
	allTiers  = append([]tier{monthTier}, seriesTiers...)
)

// tierFor returns the finest tier that covers span in stepsMax steps.
func tierFor(span time.Duration) tier {
	for _, t := range seriesTiers {
		if span <= stepsMax*t.step {
			return t
		}
	}
	return seriesTiers[len(seriesTiers)-1]
}

// key returns the row key of the step that contains the given time. Keys sort by time.
func (t tier) key(at time.Time) string {
	if t.step == 0 {
		return t.prefix + at.UTC().Format("200601")
	}
	return t.prefix + at.UTC().Truncate(t.step).Format("200601021504")
}
