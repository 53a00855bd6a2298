package warifu

import (
	"context"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// claimBuffer holds one protobuf claim response and all its submessages. Each call in a batch owns
// a buffer, and the call structs are pooled, so decoding a response allocates no messages.
type claimBuffer struct {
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
func (b *claimBuffer) prepare() *warifuv1.BatchClaimResult {
	*b = claimBuffer{}
	b.grant.LeaseRemaining, b.stored.CompletedAt = &b.lease, &b.completed
	b.response.Grant, b.response.Result, b.response.ExpiresAt = &b.grant, &b.stored, &b.expires
	b.claim.Claim = &b.response
	b.result.Result = &b.claim
	return &b.result
}

// clearUnset unlinks timestamps that the response did not set, which would otherwise read as 1970.
// For the other submessages, empty and absent mean the same.
func (b *claimBuffer) clearUnset() {
	b.response.ExpiresAt = nilIfZero(&b.expires)
	b.stored.CompletedAt = nilIfZero(&b.completed)
}

func nilIfZero(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if t.GetSeconds() == 0 && t.GetNanos() == 0 {
		return nil
	}
	return t
}

type completeBuffer struct {
	result   warifuv1.BatchCompleteResult
	complete warifuv1.BatchCompleteResult_Complete
	response warifuv1.CompleteResponse
	expires  timestamppb.Timestamp
}

func (b *completeBuffer) prepare() *warifuv1.BatchCompleteResult {
	*b = completeBuffer{}
	b.response.ExpiresAt = &b.expires
	b.complete.Complete = &b.response
	b.result.Result = &b.complete
	return &b.result
}

func (b *completeBuffer) clearUnset() { b.response.ExpiresAt = nilIfZero(&b.expires) }

// replyBuffers decodes a batch response into the buffers of its calls.
type replyBuffers interface {
	// read returns false unless data holds exactly one result of the right type per call.
	read(data []byte, into vtMessage) bool
}

type replyBuffersKey struct{}

// withReplyBuffers passes r to the codec through the context.
func withReplyBuffers(ctx context.Context, r replyBuffers) context.Context {
	return context.WithValue(ctx, replyBuffersKey{}, r)
}

func replyBuffersFrom(ctx context.Context) replyBuffers {
	r, _ := ctx.Value(replyBuffersKey{}).(replyBuffers)
	return r
}

type claimBuffers []*call[claimItem, *warifuv1.BatchClaimResult]

func (buffers claimBuffers) read(data []byte, into vtMessage) (ok bool) {
	reply, ok := into.(*warifuv1.BatchClaimResponse)
	if ok {
		reply.Results, ok = readInto(data, len(buffers), func(i int) replyBuffer[*warifuv1.BatchClaimResult] { return &buffers[i].item.buffer })
	}
	return ok
}

type completeBuffers []*call[completeItem, *warifuv1.BatchCompleteResult]

func (buffers completeBuffers) read(data []byte, into vtMessage) (ok bool) {
	reply, ok := into.(*warifuv1.BatchCompleteResponse)
	if ok {
		reply.Results, ok = readInto(data, len(buffers), func(i int) replyBuffer[*warifuv1.BatchCompleteResult] { return &buffers[i].item.buffer })
	}
	return ok
}

type replyBuffer[R any] interface {
	prepare() R
	clearUnset()
}

// readInto decodes a batch response of exactly n results into n buffers, or returns false.
func readInto[R interface{ UnmarshalVTUnsafe([]byte) error }](data []byte, n int, at func(i int) replyBuffer[R]) ([]R, bool) {
	results := make([]R, n)
	for i := range results {
		number, kind, tag := protowire.ConsumeTag(data)
		if tag < 0 || number != 1 || kind != protowire.BytesType {
			return nil, false
		}
		one, size := protowire.ConsumeBytes(data[tag:])
		if size < 0 {
			return nil, false
		}
		buffer := at(i)
		if results[i] = buffer.prepare(); results[i].UnmarshalVTUnsafe(one) != nil {
			return nil, false
		}
		buffer.clearUnset()
		data = data[tag+size:]
	}
	return results, len(data) == 0
}
