package report

import (
	"errors"
	"strings"
	"testing"
)

func TestReadIsBounded(t *testing.T) {
	t.Parallel()
	text := `{"version": 1}`
	if _, err := read(strings.NewReader(text), int64(len(text))-1); !errors.Is(err, ErrNoReport) || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("a file longer than the most: %v", err)
	}
	if _, err := read(strings.NewReader(text), int64(len(text))); err == nil || strings.Contains(err.Error(), "larger than") {
		t.Errorf("a file as long as the most: %v", err)
	}
}
