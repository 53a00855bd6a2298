package transport

import (
	"context"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// ClaimBuffer holds one protobuf claim response and all its submessages. Each call in a batch owns
// a buffer, and the call structs are pooled, so decoding a response allocates no messages.
type ClaimBuffer struct {
	result    warifuv1.BatchClaimResult
	claim     warifuv1.BatchClaimResult_Claim
	response  warifuv1.ClaimResponse
	grant     warifuv1.Grant
	lease     durationpb.Duration
	expires   timestamppb.Timestamp
	stored    warifuv1.StoredResult
	completed timestamppb.Timestamp
}

// prepare clears the buffer and links its submessages, which the generated decoder then reuses.
func (b *ClaimBuffer) prepare() *warifuv1.BatchClaimResult {
	*b = ClaimBuffer{}
	b.grant.LeaseRemaining, b.stored.CompletedAt = &b.lease, &b.completed
	b.response.Grant, b.response.Result, b.response.ExpiresAt = &b.grant, &b.stored, &b.expires
	b.claim.Claim = &b.response
	b.result.Result = &b.claim
	return &b.result
}

// clearUnset unlinks timestamps that the response did not set, which would otherwise read as 1970.
// For the other submessages, empty and absent mean the same.
func (b *ClaimBuffer) clearUnset() {
	b.response.ExpiresAt = nilIfZero(&b.expires)
	b.stored.CompletedAt = nilIfZero(&b.completed)
}

func nilIfZero(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if t.GetSeconds() == 0 && t.GetNanos() == 0 {
		return nil
	}
	return t
}

// CompleteBuffer is like [ClaimBuffer], for a completion.
type CompleteBuffer struct {
	result   warifuv1.BatchCompleteResult
	complete warifuv1.BatchCompleteResult_Complete
	response warifuv1.CompleteResponse
	expires  timestamppb.Timestamp
}

func (b *CompleteBuffer) prepare() *warifuv1.BatchCompleteResult {
	*b = CompleteBuffer{}
	b.response.ExpiresAt = &b.expires
	b.complete.Complete = &b.response
	b.result.Result = &b.complete
	return &b.result
}

func (b *CompleteBuffer) clearUnset() { b.response.ExpiresAt = nilIfZero(&b.expires) }

// ReplyBuffer is a [ClaimBuffer] or a [CompleteBuffer].
type ReplyBuffer[R vtMessage] interface {
	prepare() R
	clearUnset()
}

// WithReplyBuffers makes the codec decode a batch response into the buffers of its calls.
func WithReplyBuffers[C any, R vtMessage](ctx context.Context, calls []C, bufferOf func(C) ReplyBuffer[R]) context.Context {
	return context.WithValue(ctx, replyBuffersKey{}, replyBuffers[C, R]{calls, bufferOf})
}

type replyBuffersKey struct{}

type replyReader interface {
	// read returns false unless data holds exactly one result of the right type per call.
	read(data []byte, into vtMessage) bool
}

type replyBuffers[C any, R vtMessage] struct {
	calls    []C
	bufferOf func(C) ReplyBuffer[R]
}

func (b replyBuffers[C, R]) read(data []byte, into vtMessage) (ok bool) {
	var results *[]R
	switch reply := into.(type) {
	case *warifuv1.BatchClaimResponse:
		results, ok = any(&reply.Results).(*[]R)
	case *warifuv1.BatchCompleteResponse:
		results, ok = any(&reply.Results).(*[]R)
	}
	if ok {
		*results, ok = b.decode(data)
	}
	return ok
}

func (b replyBuffers[C, R]) decode(data []byte) ([]R, bool) {
	results := make([]R, len(b.calls))
	for i := range results {
		number, kind, tag := protowire.ConsumeTag(data)
		if tag < 0 || number != 1 || kind != protowire.BytesType {
			return nil, false
		}
		one, size := protowire.ConsumeBytes(data[tag:])
		if size < 0 {
			return nil, false
		}
		buffer := b.bufferOf(b.calls[i])
		results[i] = buffer.prepare()
		if results[i].UnmarshalVTUnsafe(one) != nil {
			return nil, false
		}
		buffer.clearUnset()
		data = data[tag+size:]
	}
	return results, len(data) == 0
}
