package jetstream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
)

const (
	// idleCheckInterval is how often a session that receives nothing looks for the cause.
	idleCheckInterval = 10 * time.Second
	pingTimeout       = 10 * time.Second
	// limitReportInterval is the minimum time between errors about reaching MaxAckPending.
	limitReportInterval = time.Minute
)

// checkIdle finds out why a session has received no messages. A pull cannot distinguish an empty
// stream from a dead connection or a consumer that has reached MaxAckPending. checkIdle returns an
// error for either problem. The error restarts the session but causes no redelivery, because
// fetched messages can still be acknowledged.
func (s *session) checkIdle(ctx context.Context) error {
	if time.Since(s.idleSince) < idleCheckInterval {
		return nil
	}
	s.idleSince = time.Now()
	if err := s.ping(ctx); err != nil || s.name != s.subjects.Source {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	before := s.pull.CachedInfo().Delivered.Stream
	info, err := s.pull.Info(ctx)
	if err != nil {
		return fmt.Errorf("read the consumer's state: %w", err)
	}
	limit := info.Config.MaxAckPending
	stalled := limit > 0 && info.NumAckPending >= limit && info.NumPending > 0 && info.Delivered.Stream == before
	if last := s.limitReported.Load(); !stalled || last != nil && time.Since(*last) < limitReportInterval {
		return nil
	}
	s.limitReported.Store(new(time.Now()))
	return fmt.Errorf("the consumer has reached its MaxAckPending of %d, so %d other messages wait; set MaxAckPending to -1", limit, info.NumPending)
}

// ping tests the connection, and reconnects if the server does not respond. By default, the NATS
// client takes minutes to notice a dead connection.
func (b *broker) ping(ctx context.Context) error {
	conn := b.js.Conn()
	if conn.IsConnected() {
		reply, cancel := context.WithTimeout(ctx, pingTimeout)
		defer cancel()
		err := conn.FlushWithContext(reply)
		if err == nil || ctx.Err() != nil {
			return ctx.Err()
		}
		if reply.Err() != nil {
			_ = conn.ForceReconnect() // fails only if it is closed
		}
	}
	if conn.IsClosed() { // FlushWithContext also returns ErrConnectionClosed during a reconnect, so ask the connection
		return fatalIfClosed(nats.ErrConnectionClosed)
	}
	return errors.New("the NATS server does not respond; the client is reconnecting")
}
