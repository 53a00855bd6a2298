package interceptor

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

// RequestIDHeader carries the request ID in requests and responses.
const RequestIDHeader = "X-Request-Id"

const requestIDCharsMax = 64

// RequestID creates the per-request state (Call) that the other interceptors use, so it must come
// first. It echoes the client's request ID, or generates one if that is missing or invalid. It
// converts every error to a Connect error that carries the ID.
func RequestID(methods Methods, clock func() time.Time) connect.ServerInterceptor {
	ids := newIDGenerator()
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			call := &Call{Context: ctx, Began: clock(), Method: methods[spec.Procedure]}
			info, _ := connect.CallInfoForServerContext(ctx)
			if call.RequestID = info.RequestHeader().Get(RequestIDHeader); !validRequestID(call.RequestID) {
				call.RequestID = ids.next()
			}
			info.ResponseHeader().Set(RequestIDHeader, call.RequestID)
			if call.Method == nil {
				return fault.New(warifuv1.Reason_REASON_UNSPECIFIED, "this server does not implement this method").Wire(call.RequestID)
			}
			switch err := next(call, spec, stream); {
			case err == nil:
				return nil
			case spec.IdempotencyLevel == connect.IdempotencyNoSideEffects:
				return fault.Of(err).ForRead().Wire(call.RequestID)
			default:
				return fault.Of(err).Wire(call.RequestID)
			}
		}
	}
}

// idGenerator builds 21-character request IDs from a random prefix and a counter, which is cheap
// and unique across processes.
type idGenerator struct {
	prefix  [9]byte
	counter atomic.Uint64
}

func newIDGenerator() *idGenerator {
	var seed [4]byte
	_, _ = rand.Read(seed[:]) // never returns an error
	g := &idGenerator{}
	hex.Encode(g.prefix[:8], seed[:])
	g.prefix[8] = '-'
	return g
}

func (g *idGenerator) next() string {
	var id [21]byte
	copy(id[:], g.prefix[:])
	n := g.counter.Add(1)
	for i := len(id) - 1; i >= len(g.prefix); i-- {
		id[i] = "0123456789abcdef"[n&0xf]
		n >>= 4
	}
	return string(id[:])
}

func validRequestID(s string) bool {
	if s == "" || len(s) > requestIDCharsMax {
		return false
	}
	for i := range len(s) {
		c := s[i]
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '.' && c != '_' && c != '-' {
			return false
		}
	}
	return true
}
