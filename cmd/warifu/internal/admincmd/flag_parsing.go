package admincmd

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/internal/input"
)

// The forms that timeOrAgo and timeOrFromNow accept, for flag descriptions.
const (
	pastForms   = "a date (midnight UTC), a time, or a duration ago such as 7d"
	futureForms = "a date (midnight UTC), a time, or a duration from now"
)

// timeOrAgo parses a date, a time, or a duration before now. It returns nil for "".
func timeOrAgo(now time.Time, flag, text string) (*timestamppb.Timestamp, error) {
	return parseTimeFlag(now, -1, flag, text)
}

// timeOrFromNow parses a date, a time, or a duration after now. It returns nil for "".
func timeOrFromNow(now time.Time, flag, text string) (*timestamppb.Timestamp, error) {
	return parseTimeFlag(now, 1, flag, text)
}

func parseTimeFlag(now time.Time, sign int, flag, text string) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	if at, err := input.Time(text); err == nil {
		return timestamppb.New(at), nil
	}
	d, err := input.Duration(text)
	if err != nil || d < 0 {
		return nil, exit.Usagef("%s %q is not a date such as 2027-01-31, a time such as 2027-01-31T12:00:00Z or a duration such as 7d", flag, text)
	}
	return timestamppb.New(now.Add(time.Duration(sign) * d)), nil
}

// parseEnums parses case-insensitive enum names and drops duplicates. known is the comma-separated
// list of accepted names.
func parseEnums[E ~int32](flag string, names []string, prefix string, values map[string]int32, known string) ([]E, error) {
	var out []E
	for _, text := range names {
		value := values[prefix+strings.ToUpper(text)]
		if value == 0 || !slices.Contains(strings.Split(known, ", "), strings.ToUpper(text)) {
			return nil, exit.Usagef("%s must be one of %s, not %q", flag, known, text)
		}
		if !slices.Contains(out, E(value)) {
			out = append(out, E(value))
		}
	}
	return out, nil
}
