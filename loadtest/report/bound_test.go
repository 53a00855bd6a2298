package report

import (
	"errors"
	"strings"
	"testing"
)

// The text is not a complete report, so it fails either way, but for different reasons.
func TestReadRejectsAFileAboveTheSizeLimit(t *testing.T) {
	t.Parallel()
	text := `{"version": 1}`
	if _, err := read(strings.NewReader(text), int64(len(text))-1); !errors.Is(err, ErrNoReport) || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("one byte over the limit: %v, want ErrNoReport about the size", err)
	}
	if _, err := read(strings.NewReader(text), int64(len(text))); err == nil || strings.Contains(err.Error(), "larger than") {
		t.Errorf("exactly at the limit: %v, want an error that is not about the size", err)
	}
}
