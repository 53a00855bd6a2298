package jetstream

import (
	"strconv"
	"strings"

	natsjs "github.com/nats-io/nats.go/jetstream"
)

// logEntry implements consumer.LogEntry. A recreated stream starts again at sequence 1.
type logEntry struct {
	natsjs.Msg
	metadata *natsjs.MsgMetadata
}

// Stamp rounds the time to a double, because that is all that the JavaScript client keeps.
func (e *logEntry) Stamp() string {
	return strconv.FormatInt(int64(float64(e.metadata.Timestamp.UnixNano())), 10)
}

func (e *logEntry) Moved() any { return (*movedMsg)(e) }

// movedMsg is a message as it would be at the next sequence number.
type movedMsg logEntry

func (e *movedMsg) Metadata() (*natsjs.MsgMetadata, error) {
	moved := *e.metadata
	moved.Sequence.Stream++
	return &moved, nil
}

// Reply holds the sequence number too, as the sixth of nine tokens or the eighth of more.
func (e *movedMsg) Reply() string {
	tokens, at := strings.Split(e.Msg.Reply(), "."), 7
	if len(tokens) == 9 {
		at = 5
	}
	tokens[at] = strconv.FormatUint(e.metadata.Sequence.Stream+1, 10) // Metadata has checked the length
	return strings.Join(tokens, ".")
}
