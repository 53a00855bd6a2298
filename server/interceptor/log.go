package interceptor

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"log/slog"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

// linesPerSecondMax limits the log lines for failures below error level, so that a flood of
// rejections cannot fill the disk. The next line reports how many were skipped.
const linesPerSecondMax = 50

// EventHashKeyBytesMin is the minimum key length for EventHash. A guessable key would let a reader
// of the log test candidate event IDs.
const EventHashKeyBytesMin = 16

// eventHashBytes is long enough to distinguish the events in a log.
const eventHashBytes = 8

// Log logs failed calls, and successful ones at debug level. It never logs results, digests or
// credentials. Event IDs appear only as their EventHash. If hashKey is empty, a random key is used,
// and hashes match only within this process.
func Log(logger *slog.Logger, clock func() time.Time, hashKey []byte) connect.ServerInterceptor {
	l := &callLog{logger: logger, clock: clock, hashKey: bytes.Clone(hashKey)}
	if len(l.hashKey) == 0 {
		l.hashKey = make([]byte, sha256.Size)
		_, _ = rand.Read(l.hashKey) // never returns an error
	}
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			err := next(ctx, spec, stream)
			if err != nil {
				l.failed(ctx, fault.Of(err))
			} else if logger.Enabled(ctx, slog.LevelDebug) {
				logger.LogAttrs(ctx, slog.LevelDebug, "call served", l.attrs(ctx, "ok")...)
			}
			return err
		}
	}
}

type callLog struct {
	logger  *slog.Logger
	clock   func() time.Time
	hashKey []byte
	mu      struct {
		sync.Mutex
		second  int64
		lines   int
		skipped int
	}
}

func (l *callLog) failed(ctx context.Context, f *fault.Fault) {
	level := levelOf(f.Reason)
	if !l.logger.Enabled(ctx, level) {
		return
	}
	skipped := 0
	if level < slog.LevelError {
		var admitted bool
		if skipped, admitted = l.admit(); !admitted {
			return
		}
	}
	attrs := append(l.attrs(ctx, f.Code().String()), slog.String("reason", f.Reason.String()))
	if f.Field != "" {
		attrs = append(attrs, slog.String("field", f.Field), slog.String("limit", f.Limit))
	}
	if cause := f.Unwrap(); cause != nil && level >= slog.LevelWarn {
		// The causes of client errors are omitted, because they may quote the request.
		attrs = append(attrs, slog.String("cause", redactQuoted(cause.Error())))
	}
	if skipped > 0 {
		attrs = append(attrs, slog.Int("lines_left_out", skipped))
	}
	l.logger.LogAttrs(ctx, level, "call failed", attrs...)
}

// levelOf logs client errors as info, store failures as warnings and bugs as errors.
func levelOf(r warifuv1.Reason) slog.Level {
	switch r {
	case warifuv1.Reason_REASON_INTERNAL:
		return slog.LevelError
	case warifuv1.Reason_REASON_STORE_UNAVAILABLE, warifuv1.Reason_REASON_OUTCOME_UNKNOWN,
		warifuv1.Reason_REASON_CLOCK_SUSPECT, warifuv1.Reason_REASON_RESTORED, warifuv1.Reason_REASON_STORE_FULL,
		warifuv1.Reason_REASON_OVERLOADED:
		return slog.LevelWarn
	case warifuv1.Reason_REASON_CANCELED, warifuv1.Reason_REASON_DEADLINE_EXCEEDED, warifuv1.Reason_REASON_SHUTTING_DOWN:
		return slog.LevelDebug
	case warifuv1.Reason_REASON_UNSPECIFIED, warifuv1.Reason_REASON_INVALID_FIELD,
		warifuv1.Reason_REASON_UNAUTHENTICATED, warifuv1.Reason_REASON_PERMISSION_DENIED,
		warifuv1.Reason_REASON_UNKNOWN_CONSUMER, warifuv1.Reason_REASON_ATTEMPT_ENDED,
		warifuv1.Reason_REASON_INVALID_PAGE_TOKEN, warifuv1.Reason_REASON_TENANT_SUSPENDED,
		warifuv1.Reason_REASON_QUOTA_EXCEEDED, warifuv1.Reason_REASON_NOT_FOUND, warifuv1.Reason_REASON_ALREADY_EXISTS,
		warifuv1.Reason_REASON_CONFLICT, warifuv1.Reason_REASON_PRECONDITION:
	}
	return slog.LevelInfo
}

// admit applies linesPerSecondMax, and returns the number of lines skipped before this one.
func (l *callLog) admit() (skipped int, ok bool) {
	second := l.clock().Unix()
	l.mu.Lock()
	defer l.mu.Unlock()
	if second != l.mu.second {
		l.mu.second, l.mu.lines = second, 0
	}
	if l.mu.lines >= linesPerSecondMax {
		l.mu.skipped++
		return 0, false
	}
	l.mu.lines++
	skipped, l.mu.skipped = l.mu.skipped, 0
	return skipped, true
}

func (l *callLog) attrs(ctx context.Context, code string) []slog.Attr {
	call := CallFrom(ctx)
	attrs := make([]slog.Attr, 0, 13)
	attrs = append(attrs,
		slog.String("method", call.Method.Name), slog.String("code", code),
		slog.Duration("duration", l.clock().Sub(call.Began)), slog.String("request_id", call.RequestID))
	if p := call.Principal; p != nil {
		attrs = append(attrs, slog.String("tenant", p.TenantName()), slog.String("key", p.KeyID))
	}
	if span := trace.SpanContextFromContext(ctx); span.IsSampled() {
		attrs = append(attrs, slog.String("trace_id", span.TraceID().String()))
	}
	if call.consumer != "" {
		attrs = append(attrs, slog.String("consumer", call.consumer), slog.String("event", EventHash(l.hashKey, call.eventID)))
	}
	if call.items > 0 {
		attrs = append(attrs, slog.Int("items", call.items))
	}
	return attrs
}

// EventHash returns the first 8 bytes of the event ID's HMAC-SHA256, in hexadecimal. Logs show it
// in place of the ID. An operator with the key can compute it to find an event's lines.
func EventHash(key []byte, eventID string) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(eventID))
	return hex.EncodeToString(mac.Sum(nil)[:eventHashBytes])
}
