package rabbitmq

import (
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// receivedFrameMax is the size up to which received AMQP frames are accepted. It equals RabbitMQ's
// default limit for a whole message.
const receivedFrameMax = 16 << 20

// acceptLargeFrames raises the AMQP library's unexported limit on received frames, if the library
// still has that field. RabbitMQ can exceed the negotiated frame_max when it adds its own headers
// to a message. The library would then disconnect on every delivery of that message, which stops
// the whole queue.
func acceptLargeFrames(conn *amqp.Connection) {
	field := reflect.ValueOf(conn).Elem().FieldByName("maxFrameSize")
	if field.IsValid() && field.Type() == reflect.TypeFor[atomic.Uint32]() {
		if limit := (*atomic.Uint32)(field.Addr().UnsafePointer()); limit.Load() > 0 {
			limit.Store(max(limit.Load(), receivedFrameMax))
		}
	}
}

// checkFrame rejects a message whose properties do not fit in one frame. Publishing it would make
// the broker close the whole connection.
func checkFrame(conn *amqp.Connection, p *amqp.Publishing) error {
	return checkFrameSize(conn, frameSize(p))
}

func checkFrameSize(conn *amqp.Connection, size int) error {
	if limit := conn.Config.FrameSize; limit > 0 && size > limit {
		return fmt.Errorf("the headers and properties need %d bytes, and frame_max is %d", size, limit)
	}
	return nil
}

// frameSize computes the size of a message's content header frame, since the AMQP library does not
// export its encoder.
func frameSize(p *amqp.Publishing) int {
	size := 14 // the class, weight, body size and flags; RabbitMQ does not count the framing
	for _, text := range []string{p.ContentType, p.ContentEncoding, p.CorrelationId, p.ReplyTo, p.Expiration, p.MessageId, p.Type, p.UserId, p.AppId} {
		if text != "" {
			size += 1 + len(text)
		}
	}
	size += int(min(p.DeliveryMode, 1) + min(p.Priority, 1))
	if !p.Timestamp.IsZero() {
		size += 8
	}
	if len(p.Headers) > 0 {
		size += fieldSize(p.Headers)
	}
	return size
}

// fieldSize returns the encoded size of a header value, without its type tag.
func fieldSize(value any) int {
	size := 4 // a length, or a 32-bit number
	switch v := value.(type) {
	case nil:
		return 0
	case bool, int8, uint8:
		return 1
	case int16, uint16:
		return 2
	case amqp.Decimal:
		return 5
	case int64, uint64, float64, time.Time:
		return 8
	case string:
		size += len(v)
	case []byte:
		size += len(v)
	case []any:
		for _, item := range v {
			size += 1 + fieldSize(item)
		}
	case amqp.Table:
		for name, item := range v {
			size += 2 + len(name) + fieldSize(item)
		}
	}
	return size
}
