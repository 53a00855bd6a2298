package warifu

import (
	"context"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// claimBuffer is room for the answer to one claim with everything that it points
// to. It belongs to the call, which is used again, so that an answer costs no
// allocation.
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

// prepare empties the room and hangs its parts together: generated code takes what
// is there before it allocates.
func (r *claimBuffer) prepare() *warifuv1.BatchClaimResult {
	*r = claimBuffer{}
	r.grant.LeaseRemaining, r.stored.CompletedAt = &r.lease, &r.completed
	r.response.Grant, r.response.Result, r.response.ExpiresAt = &r.grant, &r.stored, &r.expires
	r.claim.Claim = &r.response
	r.result.Result = &r.claim
	return &r.result
}

// clearUnset takes back the times that were not said: no time is not the time zero.
// Of all other parts an empty one says what a missing one says.
func (r *claimBuffer) clearUnset() {
	r.response.ExpiresAt = nilIfZero(&r.expires)
	r.stored.CompletedAt = nilIfZero(&r.completed)
}

func nilIfZero(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if t.GetSeconds() == 0 && t.GetNanos() == 0 {
		return nil
	}
	return t
}

// completeBuffer is the same for the answer to one completion.
type completeBuffer struct {
	result   warifuv1.BatchCompleteResult
	complete warifuv1.BatchCompleteResult_Complete
	response warifuv1.CompleteResponse
	expires  timestamppb.Timestamp
}

func (r *completeBuffer) prepare() *warifuv1.BatchCompleteResult {
	*r = completeBuffer{}
	r.response.ExpiresAt = &r.expires
	r.complete.Complete = &r.response
	r.result.Result = &r.complete
	return &r.result
}

func (r *completeBuffer) clearUnset() { r.response.ExpiresAt = nilIfZero(&r.expires) }

// replyBuffers are the calls of a batch, in order, into whose rooms its reply goes.
type replyBuffers interface {
	// read decodes the reply; false: it is not just as many answers, or not theirs.
	read(data []byte, into vtMessage) bool
}

type replyBuffersKey struct{}

// withReplyBuffers returns a context that tells the codec where the reply goes.
func withReplyBuffers(ctx context.Context, r replyBuffers) context.Context {
	return context.WithValue(ctx, replyBuffersKey{}, r)
}

func replyBuffersFrom(ctx context.Context) replyBuffers {
	r, _ := ctx.Value(replyBuffersKey{}).(replyBuffers)
	return r
}

// claimBuffers are those of claims.
type claimBuffers []*call[claimItem, *warifuv1.BatchClaimResult]

func (buffers claimBuffers) read(data []byte, into vtMessage) (ok bool) {
	reply, ok := into.(*warifuv1.BatchClaimResponse)
	if ok {
		reply.Results, ok = readInto(data, len(buffers), func(i int) replyBuffer[*warifuv1.BatchClaimResult] { return &buffers[i].item.buffer })
	}
	return ok
}

// completeBuffers are those of completions.
type completeBuffers []*call[completeItem, *warifuv1.BatchCompleteResult]

func (buffers completeBuffers) read(data []byte, into vtMessage) (ok bool) {
	reply, ok := into.(*warifuv1.BatchCompleteResponse)
	if ok {
		reply.Results, ok = readInto(data, len(buffers), func(i int) replyBuffer[*warifuv1.BatchCompleteResult] { return &buffers[i].item.buffer })
	}
	return ok
}

// replyBuffer is room for one answer.
type replyBuffer[R any] interface {
	prepare() R
	clearUnset()
}

// readInto decodes the answers of a batch's reply into n rooms; false: it has not
// just as many, or something else.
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
