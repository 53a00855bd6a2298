package adapter

import (
	"testing"
	"time"
)

func TestTimestampTextIgnoresTheTimeZone(t *testing.T) {
	t.Parallel()
	if got := Text(time.UnixMilli(1).In(time.FixedZone("JST", 9*3600))); got != "1970-01-01 00:00:00.001 +0000 UTC" {
		t.Errorf("Text = %q, want the time in UTC", got)
	}
}
