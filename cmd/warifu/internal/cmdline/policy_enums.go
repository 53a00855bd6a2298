package cmdline

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/warifu/warifu/internal/input"
)

// PolicyEnums holds the enum values of a consumer's policy.
type PolicyEnums struct{ OnLeaseLoss, OnUnavailable, OnTooOld string }

// Canonical fills in the defaults and returns each value's short upper-case name. It
// also accepts the full names that the API prints, such as ON_LEASE_LOSS_HOLD.
func (e PolicyEnums) Canonical() (PolicyEnums, error) {
	choose := func(key string, value *string, choices ...string) (err error) {
		short := strings.TrimPrefix(cmp.Or(*value, choices[0]), strings.ToUpper(key)+"_")
		if *value, err = input.Choice(short, choices...); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		return nil
	}
	err := errors.Join(
		choose("on_lease_loss", &e.OnLeaseLoss, "REGRANT", "HOLD"),
		choose("on_unavailable", &e.OnUnavailable, "FAIL_CLOSED", "FAIL_OPEN"),
		choose("on_too_old", &e.OnTooOld, "REFUSE", "GRANT"),
	)
	return e, err
}
