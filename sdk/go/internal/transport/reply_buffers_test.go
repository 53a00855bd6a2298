package transport

import (
	"bytes"
	"context"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func grantFor(id string) *warifuv1.ClaimResponse {
	return &warifuv1.ClaimResponse{
		Decision: warifuv1.Decision_DECISION_GRANTED, Consumer: "inventory", EventId: id, Accepted: proto.Bool(false), ProtocolVersion: 1,
		Grant:     &warifuv1.Grant{Fence: 7, Attempt: 1, LeaseRemaining: durationpb.New(time.Second), AttemptId: "a-" + id},
		ExpiresAt: timestamppb.New(time.Unix(1, 2)),
	}
}

// mixedReply has all that can be told apart, and what is not there at all.
func mixedReply() *warifuv1.BatchClaimResponse {
	answers := []*warifuv1.ClaimResponse{
		grantFor("1"),
		{},
		{Decision: warifuv1.Decision_DECISION_DUPLICATE, Consumer: "inventory", EventId: "2", Accepted: proto.Bool(true), Result: &warifuv1.StoredResult{
			Result: []byte("body"), ContentType: "text/plain", Metadata: map[string]string{"a": "b"}, CompletedAt: timestamppb.New(time.Unix(3, 0)),
		}},
		{Decision: warifuv1.Decision_DECISION_DUPLICATE, Result: &warifuv1.StoredResult{Outcome: warifuv1.Outcome_OUTCOME_REJECTED}},
		{Decision: warifuv1.Decision_DECISION_IN_PROGRESS, RetryAfter: durationpb.New(time.Minute)},
		grantFor("3"),
	}
	m := &warifuv1.BatchClaimResponse{}
	for _, a := range answers {
		m.Results = append(m.Results, &warifuv1.BatchClaimResult{Result: &warifuv1.BatchClaimResult_Claim{Claim: a}})
	}
	return m
}

func roomsFor(m *warifuv1.BatchClaimResponse) (rooms []*ClaimBuffer) {
	for range m.GetResults() {
		rooms = append(rooms, &ClaimBuffer{})
	}
	return rooms
}

func withClaimRooms(ctx context.Context, rooms []*ClaimBuffer) context.Context {
	return WithReplyBuffers(ctx, rooms, func(b *ClaimBuffer) ReplyBuffer[*warifuv1.BatchClaimResult] { return b })
}

func withCompleteRooms(ctx context.Context, rooms []*CompleteBuffer) context.Context {
	return WithReplyBuffers(ctx, rooms, func(b *CompleteBuffer) ReplyBuffer[*warifuv1.BatchCompleteResult] { return b })
}

func encoded(t *testing.T, m proto.Message) []byte {
	t.Helper()
	data, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestRoomsSayWhatPlainMessagesSay: an answer in a call's room is read as one that
// the plain codec has decoded, whatever the room held before.
func TestRoomsSayWhatPlainMessagesSay(t *testing.T) {
	t.Parallel()
	full := mixedReply()
	rooms := roomsFor(full)
	for n := range full.GetResults() {
		m := &warifuv1.BatchClaimResponse{Results: append(full.GetResults()[n:len(full.GetResults()):len(full.GetResults())], full.GetResults()[:n]...)}
		data := encoded(t, m)
		var got, want warifuv1.BatchClaimResponse
		if err := newCodec().UnmarshalRead(withClaimRooms(t.Context(), rooms), bytes.NewBuffer(data), &got); err != nil {
			t.Fatal(err)
		}
		if err := proto.Unmarshal(data, &want); err != nil {
			t.Fatal(err)
		}
		clear(data) // the transport uses it again
		for i, r := range got.GetResults() {
			if r != &rooms[i].result {
				t.Fatalf("turn %d: answer %d is not in its room", n, i)
			}
			sameAnswer(t, r.GetClaim(), want.GetResults()[i].GetClaim())
		}
	}
}

// sameAnswer compares two messages. An empty grant, lease or result equals a missing one, but a
// zero time does not.
func sameAnswer(t *testing.T, got, want *warifuv1.ClaimResponse) {
	t.Helper()
	filled := func(m *warifuv1.ClaimResponse) *warifuv1.ClaimResponse {
		full := &warifuv1.ClaimResponse{Grant: &warifuv1.Grant{LeaseRemaining: &durationpb.Duration{}}, Result: &warifuv1.StoredResult{}}
		proto.Merge(full, m)
		return full
	}
	if !proto.Equal(filled(got), filled(want)) {
		t.Errorf("%v is read as %v", want, got)
	}
}

// TestRepliesWithoutRooms: what is not one claim for each call is decoded as if
// there were no rooms.
func TestRepliesWithoutRooms(t *testing.T) {
	t.Parallel()
	whole := encoded(t, mixedReply())
	failed := mixedReply()
	failed.Results[1].Result = &warifuv1.BatchClaimResult_Error{Error: &warifuv1.ItemError{Code: "code", Message: "message"}}
	foreign := mixedReply()
	foreign.Results[0].GetClaim().EventId = "\xff"
	for name, c := range map[string]struct {
		data  []byte
		rooms int
	}{
		"an error among them": {encoded(t, failed), 6}, "too few rooms": {whole, 5}, "too many rooms": {whole, 7}, "no rooms": {whole, 0},
		"cut": {whole[:len(whole)-1], 6}, "a field that is not known": {protowire.AppendVarint(protowire.AppendTag(bytes.Clone(whole), 99, protowire.VarintType), 1), 6},
		"empty": {nil, 6}, "not a message": {[]byte{0x08, 0x01}, 1},
		"not UTF-8": {bytes.Replace(bytes.Clone(whole), []byte("a-1"), []byte("a\xff1"), 1), 6},
	} {
		var got, want warifuv1.BatchClaimResponse
		rooms := roomsFor(mixedReply())
		rooms = append(rooms, rooms[0])[:c.rooms]
		gotErr := newCodec().UnmarshalRead(withClaimRooms(t.Context(), rooms), bytes.NewBuffer(bytes.Clone(c.data)), &got)
		wantErr := proto.Unmarshal(c.data, &want)
		if (gotErr == nil) != (wantErr == nil) || gotErr != nil && gotErr.Error() != wantErr.Error() {
			t.Errorf("%s: %v, want %v", name, gotErr, wantErr)
			continue
		}
		if wantErr != nil {
			continue
		}
		if len(got.GetResults()) != len(want.GetResults()) {
			t.Errorf("%s: %d answers of %d", name, len(got.GetResults()), len(want.GetResults()))
			continue
		}
		for i, r := range got.GetResults() {
			if !proto.Equal(r.GetError(), want.GetResults()[i].GetError()) {
				t.Errorf("%s: answer %d is %v", name, i, r)
			} else if r.GetError() == nil {
				sameAnswer(t, r.GetClaim(), want.GetResults()[i].GetClaim())
			}
		}
	}
}

// TestRepliesInRoomsCostNothing: but for the copy of the reply, its slice, and a
// byte for each answer that says whether the event is accepted.
func TestRepliesInRoomsCostNothing(t *testing.T) {
	m := &warifuv1.BatchClaimResponse{}
	for range 64 {
		m.Results = append(m.Results, &warifuv1.BatchClaimResult{Result: &warifuv1.BatchClaimResult_Claim{Claim: grantFor("1")}})
	}
	data, ctx, codec := encoded(t, m), withClaimRooms(t.Context(), roomsFor(m)), newCodec()
	var into warifuv1.BatchClaimResponse
	buffer := bytes.NewBuffer(data)
	n := testing.AllocsPerRun(20, func() {
		if err := codec.UnmarshalRead(ctx, buffer, &into); err != nil {
			t.Fatal(err)
		}
	})
	if n > 64+8 {
		t.Errorf("%.0f allocations for 64 answers", n)
	}
}

// completeReplies are answers to completions, all that can be told apart.
func completeReplies() *warifuv1.BatchCompleteResponse {
	m := &warifuv1.BatchCompleteResponse{}
	for _, a := range []*warifuv1.CompleteResponse{
		{
			Status: warifuv1.Status_STATUS_OK, Consumer: "inventory", EventId: "1", Accepted: proto.Bool(true), ProtocolVersion: 1,
			State: warifuv1.State_STATE_COMPLETED, ExpiresAt: timestamppb.New(time.Unix(5, 6)),
		},
		{},
		{Status: warifuv1.Status_STATUS_STALE, Consumer: "inventory", EventId: "2", Accepted: proto.Bool(false), ProtocolVersion: 1, State: warifuv1.State_STATE_IN_PROGRESS},
	} {
		m.Results = append(m.Results, &warifuv1.BatchCompleteResult{Result: &warifuv1.BatchCompleteResult_Complete{Complete: a}})
	}
	return m
}

func completeRoomsFor(n int) (rooms []*CompleteBuffer) {
	for range n {
		rooms = append(rooms, &CompleteBuffer{})
	}
	return rooms
}

// TestCompletionsAreAnsweredInRooms: and say what plain messages say, whatever the
// rooms held before.
func TestCompletionsAreAnsweredInRooms(t *testing.T) {
	t.Parallel()
	full := completeReplies().GetResults()
	rooms := completeRoomsFor(len(full))
	for n := range full {
		want := &warifuv1.BatchCompleteResponse{Results: append(full[n:len(full):len(full)], full[:n]...)}
		data := encoded(t, want)
		var got warifuv1.BatchCompleteResponse
		if err := newCodec().UnmarshalRead(withCompleteRooms(t.Context(), rooms), bytes.NewBuffer(data), &got); err != nil {
			t.Fatal(err)
		}
		clear(data) // the transport uses it again
		if !proto.Equal(&got, want) {
			t.Errorf("turn %d: %v, want %v", n, &got, want)
		}
		for i, r := range got.GetResults() {
			if r != &rooms[i].result {
				t.Errorf("turn %d: answer %d is not in its room", n, i)
			}
		}
	}
}

// TestCompletionsWithoutRooms: what is not one answer for each call, or not for
// completions, is decoded as if there were no rooms.
func TestCompletionsWithoutRooms(t *testing.T) {
	t.Parallel()
	whole := completeReplies()
	failed := completeReplies()
	failed.Results[1].Result = &warifuv1.BatchCompleteResult_Error{Error: &warifuv1.ItemError{Code: "code"}}
	for name, c := range map[string]struct {
		reply *warifuv1.BatchCompleteResponse
		rooms context.Context //nolint:containedctx // carries the buffers
	}{
		"an error among them": {failed, withCompleteRooms(t.Context(), completeRoomsFor(3))}, "too few rooms": {whole, withCompleteRooms(t.Context(), completeRoomsFor(2))},
		"too many rooms": {whole, withCompleteRooms(t.Context(), completeRoomsFor(4))}, "rooms of claims": {whole, withClaimRooms(t.Context(), make([]*ClaimBuffer, 3))},
	} {
		var got warifuv1.BatchCompleteResponse
		if err := newCodec().UnmarshalRead(c.rooms, bytes.NewBuffer(encoded(t, c.reply)), &got); err != nil || !proto.Equal(&got, c.reply) {
			t.Errorf("%s: %v, %v", name, &got, err)
		}
	}
	broken := encoded(t, whole)
	broken = bytes.Replace(broken, []byte("inventory"), []byte("inv\xffntory"), 1)
	if err := newCodec().UnmarshalRead(withCompleteRooms(t.Context(), completeRoomsFor(3)), bytes.NewBuffer(broken), &warifuv1.BatchCompleteResponse{}); err == nil {
		t.Error("a text that is not UTF-8 passed")
	}
}
