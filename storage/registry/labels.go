package registry

import (
	"errors"
	"fmt"
	"slices"
)

// The limits of a consumer's labels.
const (
	LabelsMax     = 16
	LabelCharsMax = 63
)

// CheckLabels validates labels, which need not be sorted, and reports all errors. Errors identify a
// label by index, because an invalid label may be very long.
func CheckLabels(labels []string) error {
	if n := len(labels); n > LabelsMax {
		return fmt.Errorf("found %d labels; the limit is %d", n, LabelsMax)
	}
	var errs []error
	for i, label := range labels {
		if !validLabel(label) {
			errs = append(errs, fmt.Errorf("labels[%d] must be 1-%d characters from [a-z0-9._-] and start with a letter or digit",
				i, LabelCharsMax))
		} else if first := slices.Index(labels, label); first != i {
			errs = append(errs, fmt.Errorf("labels[%d] repeats labels[%d]", i, first))
		}
	}
	return errors.Join(errs...)
}

// SortedLabels returns a sorted copy of labels, or nil if there are none. The registry stores
// labels in this form.
func SortedLabels(labels []string) []string {
	return slices.Sorted(slices.Values(labels))
}

func validLabel(label string) bool {
	if label == "" || len(label) > LabelCharsMax {
		return false
	}
	for i := range len(label) {
		switch c := label[i]; {
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
		case i > 0 && (c == '.' || c == '_' || c == '-'):
		default:
			return false
		}
	}
	return true
}
