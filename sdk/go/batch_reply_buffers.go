package warifu

import (
	"context"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// replyRoom is room for the answer to one claim with everything that it points
// to. It belongs to the call, which is used again, so that an answer costs no
// allocation.
type replyRoom struct {
	result    warifuv1.BatchClaimResult
	claim     warifuv1.BatchClaimResult_Claim
	response  warifuv1.ClaimResponse
	grant     warifuv1.Grant
	lease     durationpb.Duration
	expires   timestamppb.Timestamp
	stored    warifuv1.StoredResult
	completed timestamppb.Timestamp
}

// ready empties the room and hangs its parts together: generated code takes what
// is there before it allocates.
func (r *replyRoom) ready() *warifuv1.BatchClaimResult {
	*r = replyRoom{}
	r.grant.LeaseRemaining, r.stored.CompletedAt = &r.lease, &r.completed
	r.response.Grant, r.response.Result, r.response.ExpiresAt = &r.grant, &r.stored, &r.expires
	r.claim.Claim = &r.response
	r.result.Result = &r.claim
	return &r.result
}

// settle takes back the times that were not said: no time is not the time zero.
// Of all other parts an empty one says what a missing one says.
func (r *replyRoom) settle() {
	r.response.ExpiresAt = said(&r.expires)
	r.stored.CompletedAt = said(&r.completed)
}

func said(t *timestamppb.Timestamp) *timestamppb.Timestamp {
	if t.GetSeconds() == 0 && t.GetNanos() == 0 {
		return nil
	}
	return t
}

// completeRoom is the same for the answer to one completion.
type completeRoom struct {
	result   warifuv1.BatchCompleteResult
	complete warifuv1.BatchCompleteResult_Complete
	response warifuv1.CompleteResponse
	expires  timestamppb.Timestamp
}

func (r *completeRoom) ready() *warifuv1.BatchCompleteResult {
	*r = completeRoom{}
	r.response.ExpiresAt = &r.expires
	r.complete.Complete = &r.response
	r.result.Result = &r.complete
	return &r.result
}

func (r *completeRoom) settle() { r.response.ExpiresAt = said(&r.expires) }

// rooms are the calls of a batch, in order, into whose rooms its reply goes.
type rooms interface {
	// read decodes the reply; false: it is not just as many answers, or not theirs.
	read(data []byte, into generated) bool
}

type roomsKey struct{}

// withRooms returns a context that tells the codec where the reply goes.
func withRooms(ctx context.Context, r rooms) context.Context {
	return context.WithValue(ctx, roomsKey{}, r)
}

func roomsOf(ctx context.Context) rooms {
	r, _ := ctx.Value(roomsKey{}).(rooms)
	return r
}

// claimRooms are those of claims.
type claimRooms []*call[claimItem, *warifuv1.BatchClaimResult]

func (rooms claimRooms) read(data []byte, into generated) (ok bool) {
	reply, ok := into.(*warifuv1.BatchClaimResponse)
	if ok {
		reply.Results, ok = readInto(data, len(rooms), func(i int) room[*warifuv1.BatchClaimResult] { return &rooms[i].item.room })
	}
	return ok
}

// completeRooms are those of completions.
type completeRooms []*call[completeItem, *warifuv1.BatchCompleteResult]

func (rooms completeRooms) read(data []byte, into generated) (ok bool) {
	reply, ok := into.(*warifuv1.BatchCompleteResponse)
	if ok {
		reply.Results, ok = readInto(data, len(rooms), func(i int) room[*warifuv1.BatchCompleteResult] { return &rooms[i].item.room })
	}
	return ok
}

// room is room for one answer.
type room[R any] interface {
	ready() R
	settle()
}

// readInto decodes the answers of a batch's reply into n rooms; false: it has not
// just as many, or something else.
func readInto[R interface{ UnmarshalVTUnsafe([]byte) error }](data []byte, n int, at func(i int) room[R]) ([]R, bool) {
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
		room := at(i)
		if results[i] = room.ready(); results[i].UnmarshalVTUnsafe(one) != nil {
			return nil, false
		}
		room.settle()
		data = data[tag+size:]
	}
	return results, len(data) == 0
}
