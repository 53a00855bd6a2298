package kafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A stamp is the timestamp, followed by the key and each header in hex.
func TestStampDistinguishesRecordsWithEqualTimestamps(t *testing.T) {
	at := time.UnixMilli(7)
	for want, record := range map[string]*kgo.Record{
		"7/":       {Timestamp: at},
		"7/6b":     {Timestamp: at, Key: []byte("k")},
		"7//68/":   {Timestamp: at, Headers: []kgo.RecordHeader{{Key: "h"}}},
		"7//68/76": {Timestamp: at, Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}}},
	} {
		if got := (&receipt{record: record}).Stamp(); got != want {
			t.Errorf("stamp %q, want %q", got, want)
		}
	}
}
