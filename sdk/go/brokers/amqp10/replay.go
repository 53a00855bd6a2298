package amqp10

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/consumer"
)

const (
	// timeAnnotation records when a message was dead-lettered, in Unix nanoseconds. A dead-letter
	// replay must process only the messages that were queued when it started. AMQP cannot count a
	// queue's messages, so the replay ends at the first message dead-lettered after its start.
	timeAnnotation = "x-opt-warifu-time"
	// idleWait is how long a replay waits for a message before it checks for an empty queue.
	idleWait = 250 * time.Millisecond
	// artemisIdleWait replaces that check, because Artemis does not answer the library's request to drain.
	artemisIdleWait = 10 * time.Second
)

// replay holds the state that a dead-letter replay needs to know when to stop.
type replay struct {
	started time.Time
	ended   bool
	// unmarked holds the hashes of messages that this replay dead-lettered again, but that had no
	// room for timeAnnotation. Receiving one of them also ends the replay.
	unmarked sync.Map
}

// fetchDeadLetter fetches one message at a time, because prefetching would raise the delivery count
// of messages that the replay does not handle.
func (s *session) fetchDeadLetter(ctx context.Context, deliver func(consumer.Delivery)) error {
	if s.replay.ended {
		return io.EOF
	}
	if err := s.receiver.IssueCredit(1); err != nil {
		return err
	}
	wait, confirmEmpty := idleWait, func(ctx context.Context) error { return s.receiver.DrainCredit(ctx, nil) }
	if isArtemis(s.conn) {
		wait, confirmEmpty = artemisIdleWait, s.ping
	}
	idle, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	m, err := s.receiver.Receive(idle, nil)
	if errors.Is(err, context.DeadlineExceeded) {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		err = confirmEmpty(ctx)
		m = s.receiver.Prefetched()
	}
	if err != nil {
		return fmt.Errorf("read dead letters: %w", explainLinkError(err))
	}
	if s.replay.ended = m == nil || s.isNew(m); s.replay.ended {
		return io.EOF
	}
	deliver(s.delivery(m))
	return nil
}

// ping tells an idle broker from one that hangs.
func (s *session) ping(ctx context.Context) error {
	session, err := s.conn.NewSession(ctx, nil)
	if err != nil {
		return err
	}
	return session.Close(ctx)
}

func (s *session) isNew(m *amqp.Message) bool {
	if sent, ok := m.Annotations[timeAnnotation].(int64); ok {
		return sent >= s.replay.started.UnixNano()
	}
	_, own := s.replay.unmarked.Load(s.fingerprint(m))
	return own
}

func (s *session) fingerprint(m *amqp.Message) [sha256.Size]byte {
	message, _ := s.message(m) // an unreadable message has its encoding as its body
	return sha256.Sum256(append(fmt.Appendf(nil, "%q %q", message.ID, message.Headers), message.Body...))
}

// sendDeadLetter publishes a dead letter, with timeAnnotation if the size limit allows.
func (s *session) sendDeadLetter(ctx context.Context, m *amqp.Message) error {
	marked := *m
	marked.Annotations = amqp.Annotations{timeAnnotation: time.Now().UnixNano()}
	maps.Copy(marked.Annotations, m.Annotations)
	if err := s.sendCopy(ctx, consumer.DeadLetter, &marked); !errors.Is(err, consumer.ErrTooLarge) {
		return err
	}
	if s.replay != nil {
		s.replay.unmarked.Store(s.fingerprint(m), true)
	}
	return s.sendCopy(ctx, consumer.DeadLetter, m)
}
