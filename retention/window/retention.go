package window

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// RetentionPerWindow is the default retention, as a multiple of the redelivery window. The extra
// time is a margin for clock skew and for unannounced changes to the broker's settings.
const RetentionPerWindow = 2

// Retention is a recommended or validated retention period.
type Retention struct {
	Value time.Duration
	// Skew is how far event times may be ahead of the store's clock; see claim.Skew.
	Skew     time.Duration
	Why      string
	Warnings []string
}

// Retain validates the given retention, or recommends one if it is 0. It returns a *SettingError if
// records would expire within the redelivery window.
func Retain(window, wanted time.Duration) (Retention, error) {
	r := Retention{Value: wanted, Why: "as given"}
	if wanted == 0 {
		r.Value = times(RetentionPerWindow, window)
		r.Why = fmt.Sprintf("%d × the window", RetentionPerWindow)
	}
	if r.Value < window {
		return Retention{}, &SettingError{Setting: "retention", Why: fmt.Sprintf(
			"%s is shorter than the redelivery window of %s, so a redelivered event could be processed again; "+
				"set at least %s (%s is recommended)",
			Text(r.Value), Text(window), Text(window), Text(times(RetentionPerWindow, window)))}
	}
	r.Skew = claim.Skew(window, r.Value)
	if r.Skew < claim.SkewMax {
		r.Warnings = append(r.Warnings, fmt.Sprintf(
			"event times may be at most %s ahead of the store's clock (half of retention minus window); to allow %s, set a retention of %s",
			Text(r.Skew), Text(claim.SkewMax), Text(add(window, 2*claim.SkewMax))))
	}
	return r, nil
}
