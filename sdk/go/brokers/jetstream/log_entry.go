package jetstream

import (
	"strconv"

	natsjs "github.com/nats-io/nats.go/jetstream"
)

// logEntry implements consumer.LogEntry. A recreated stream starts again at sequence 1.
type logEntry struct {
	natsjs.Msg
	metadata *natsjs.MsgMetadata
}

// Stamp rounds the time to a double, because that is all that the JavaScript client keeps.
func (e logEntry) Stamp() string {
	return strconv.FormatInt(int64(float64(e.metadata.Timestamp.UnixNano())), 10)
}

func (e logEntry) Moved() any {
	moved := *e.metadata
	moved.Sequence.Stream++
	return logEntry{e.Msg, &moved}
}

func (e logEntry) Metadata() (*natsjs.MsgMetadata, error) { return e.metadata, nil }
