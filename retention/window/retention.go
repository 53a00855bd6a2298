package window

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// RetentionPerWindow is how many windows a key is remembered by default: what
// can be redelivered for 4 h is remembered for 8 h. The second one is for clocks,
// and for settings upstream that change before anybody says so here.
const RetentionPerWindow = 2

// Retention is how long keys should be remembered.
type Retention struct {
	Value time.Duration
	// Skew is how far ahead event times may be (claim.Skew).
	Skew     time.Duration
	Why      string
	Warnings []string
}

// Retain checks what somebody wants, or recommends where wanted is 0. The error
// is a *SettingError: what is remembered for less than the window is forgotten
// while it can still come.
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
