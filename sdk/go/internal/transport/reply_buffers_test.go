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

// mixedReply returns a batch reply with each shape of claim response, including an empty one.
func mixedReply() *warifuv1.BatchClaimResponse {
	responses := []*warifuv1.ClaimResponse{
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
	for _, a := range responses {
		m.Results = append(m.Results, &warifuv1.BatchClaimResult{Result: &warifuv1.BatchClaimResult_Claim{Claim: a}})
	}
	return m
}

func claimBuffersFor(m *warifuv1.BatchClaimResponse) (buffers []*ClaimBuffer) {
	for range m.GetResults() {
		buffers = append(buffers, &ClaimBuffer{})
	}
	return buffers
}

func withClaimBuffers(ctx context.Context, buffers []*ClaimBuffer) context.Context {
	return WithReplyBuffers(ctx, buffers, func(b *ClaimBuffer) ReplyBuffer[*warifuv1.BatchClaimResult] { return b })
}

func withCompleteBuffers(ctx context.Context, buffers []*CompleteBuffer) context.Context {
	return WithReplyBuffers(ctx, buffers, func(b *CompleteBuffer) ReplyBuffer[*warifuv1.BatchCompleteResult] { return b })
}

func encoded(t *testing.T, m proto.Message) []byte {
	t.Helper()
	data, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// Each call of a batch provides a buffer for its response. Every round rotates the responses,
// so that stale content from the previous round would show.
func TestClaimsDecodeCorrectlyIntoReusedBuffers(t *testing.T) {
	t.Parallel()
	full := mixedReply()
	buffers := claimBuffersFor(full)
	for n := range full.GetResults() {
		m := &warifuv1.BatchClaimResponse{Results: append(full.GetResults()[n:len(full.GetResults()):len(full.GetResults())], full.GetResults()[:n]...)}
		data := encoded(t, m)
		var got, want warifuv1.BatchClaimResponse
		if err := newCodec().UnmarshalRead(withClaimBuffers(t.Context(), buffers), bytes.NewBuffer(data), &got); err != nil {
			t.Fatal(err)
		}
		if err := proto.Unmarshal(data, &want); err != nil {
			t.Fatal(err)
		}
		clear(data) // the transport reuses its input buffer
		for i, r := range got.GetResults() {
			if r != &buffers[i].result {
				t.Fatalf("round %d: response %d was not decoded into its buffer", n, i)
			}
			wantSameResponse(t, r.GetClaim(), want.GetResults()[i].GetClaim())
		}
	}
}

// wantSameResponse compares two messages. An empty grant, lease or result equals a missing one, but a
// zero time does not.
func wantSameResponse(t *testing.T, got, want *warifuv1.ClaimResponse) {
	t.Helper()
	filled := func(m *warifuv1.ClaimResponse) *warifuv1.ClaimResponse {
		full := &warifuv1.ClaimResponse{Grant: &warifuv1.Grant{LeaseRemaining: &durationpb.Duration{}}, Result: &warifuv1.StoredResult{}}
		proto.Merge(full, m)
		return full
	}
	if !proto.Equal(filled(got), filled(want)) {
		t.Errorf("want %v, decoded %v", want, got)
	}
}

// Buffers fit only a valid reply with exactly one claim response for each buffer.
func TestClaimReplyThatDoesNotFitTheBuffersDecodesNormally(t *testing.T) {
	t.Parallel()
	whole := encoded(t, mixedReply())
	failed := mixedReply()
	failed.Results[1].Result = &warifuv1.BatchClaimResult_Error{Error: &warifuv1.ItemError{Code: "code", Message: "message"}}
	for name, c := range map[string]struct {
		data    []byte
		buffers int // mixedReply has 6 responses
	}{
		"an item error": {encoded(t, failed), 6}, "too few buffers": {whole, 5}, "too many buffers": {whole, 7}, "no buffers": {whole, 0},
		"truncated": {whole[:len(whole)-1], 6}, "a field that is not known": {protowire.AppendVarint(protowire.AppendTag(bytes.Clone(whole), 99, protowire.VarintType), 1), 6},
		"empty": {nil, 6}, "not a message": {[]byte{0x08, 0x01}, 1},
		"not UTF-8": {bytes.Replace(bytes.Clone(whole), []byte("a-1"), []byte("a\xff1"), 1), 6},
	} {
		var got, want warifuv1.BatchClaimResponse
		buffers := claimBuffersFor(mixedReply())
		buffers = append(buffers, buffers[0])[:c.buffers]
		gotErr := newCodec().UnmarshalRead(withClaimBuffers(t.Context(), buffers), bytes.NewBuffer(bytes.Clone(c.data)), &got)
		wantErr := proto.Unmarshal(c.data, &want)
		if (gotErr == nil) != (wantErr == nil) || gotErr != nil && gotErr.Error() != wantErr.Error() {
			t.Errorf("%s: %v, want %v", name, gotErr, wantErr)
			continue
		}
		if wantErr != nil {
			continue
		}
		if len(got.GetResults()) != len(want.GetResults()) {
			t.Errorf("%s: %d results, want %d", name, len(got.GetResults()), len(want.GetResults()))
			continue
		}
		for i, r := range got.GetResults() {
			if !proto.Equal(r.GetError(), want.GetResults()[i].GetError()) {
				t.Errorf("%s: result %d = %v, want the same item error as from proto.Unmarshal", name, i, r)
			} else if r.GetError() == nil {
				wantSameResponse(t, r.GetClaim(), want.GetResults()[i].GetClaim())
			}
		}
	}
}

// The only allocations are the copy of the reply, its slice, and each response's Accepted flag.
func TestDecodingIntoBuffersAllocatesOncePerResponse(t *testing.T) {
	m := &warifuv1.BatchClaimResponse{}
	for range 64 {
		m.Results = append(m.Results, &warifuv1.BatchClaimResult{Result: &warifuv1.BatchClaimResult_Claim{Claim: grantFor("1")}})
	}
	data, ctx, codec := encoded(t, m), withClaimBuffers(t.Context(), claimBuffersFor(m)), newCodec()
	var into warifuv1.BatchClaimResponse
	buffer := bytes.NewBuffer(data)
	n := testing.AllocsPerRun(20, func() {
		if err := codec.UnmarshalRead(ctx, buffer, &into); err != nil {
			t.Fatal(err)
		}
	})
	if n > 64+8 { // one for each response, and up to 8 for the whole reply
		t.Errorf("%.0f allocations for 64 responses, want at most 72", n)
	}
}

// completeReplies returns a batch reply with each shape of completion response.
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

func newCompleteBuffers(n int) (buffers []*CompleteBuffer) {
	for range n {
		buffers = append(buffers, &CompleteBuffer{})
	}
	return buffers
}

func TestCompletionsDecodeCorrectlyIntoReusedBuffers(t *testing.T) {
	t.Parallel()
	full := completeReplies().GetResults()
	buffers := newCompleteBuffers(len(full))
	for n := range full {
		want := &warifuv1.BatchCompleteResponse{Results: append(full[n:len(full):len(full)], full[:n]...)}
		data := encoded(t, want)
		var got warifuv1.BatchCompleteResponse
		if err := newCodec().UnmarshalRead(withCompleteBuffers(t.Context(), buffers), bytes.NewBuffer(data), &got); err != nil {
			t.Fatal(err)
		}
		clear(data) // the transport reuses its input buffer
		if !proto.Equal(&got, want) {
			t.Errorf("round %d: decoded %v, want %v", n, &got, want)
		}
		for i, r := range got.GetResults() {
			if r != &buffers[i].result {
				t.Errorf("round %d: response %d was not decoded into its buffer", n, i)
			}
		}
	}
}

func TestCompleteReplyThatDoesNotFitTheBuffersDecodesNormally(t *testing.T) {
	t.Parallel()
	whole := completeReplies()
	failed := completeReplies()
	failed.Results[1].Result = &warifuv1.BatchCompleteResult_Error{Error: &warifuv1.ItemError{Code: "code"}}
	for name, c := range map[string]struct {
		reply *warifuv1.BatchCompleteResponse
		ctx   context.Context //nolint:containedctx // carries the buffers
	}{
		"an item error": {failed, withCompleteBuffers(t.Context(), newCompleteBuffers(3))}, "too few buffers": {whole, withCompleteBuffers(t.Context(), newCompleteBuffers(2))},
		"too many buffers": {whole, withCompleteBuffers(t.Context(), newCompleteBuffers(4))}, "claim buffers": {whole, withClaimBuffers(t.Context(), make([]*ClaimBuffer, 3))},
	} {
		var got warifuv1.BatchCompleteResponse
		if err := newCodec().UnmarshalRead(c.ctx, bytes.NewBuffer(encoded(t, c.reply)), &got); err != nil || !proto.Equal(&got, c.reply) {
			t.Errorf("%s: decoded %v, %v; want the original reply", name, &got, err)
		}
	}
	broken := encoded(t, whole)
	broken = bytes.Replace(broken, []byte("inventory"), []byte("inv\xffntory"), 1)
	if err := newCodec().UnmarshalRead(withCompleteBuffers(t.Context(), newCompleteBuffers(3)), bytes.NewBuffer(broken), &warifuv1.BatchCompleteResponse{}); err == nil {
		t.Error("decoding invalid UTF-8 succeeded, want an error")
	}
}
