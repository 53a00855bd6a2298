// Package codec encodes and decodes the API's binary and JSON messages. It
// rejects requests that would expand excessively before it decodes them.
package codec

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"reflect"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/jsonrequest"
	"github.com/warifu/warifu/storage/claim"
)

// A 1 MiB request can hold half a million empty items, which take 100 times that memory once
// decoded. These limits are therefore checked before decoding.
const (
	// messagesMax bounds the items, digests and metadata entries of a request:
	// as many as the largest valid batch has.
	messagesMax = claim.BatchItemsMax * (1 + claim.DigestsMax + claim.MetadataMax)
	// tokensMax bounds the objects and fields of a JSON request. The largest
	// valid item has 57.
	tokensMax = claim.BatchItemsMax * 64
)

var limitRequest = fmt.Sprintf("at most %d items with %d digests and %d metadata entries each",
	claim.BatchItemsMax, claim.DigestsMax, claim.MetadataMax)

// generated is a message with vtprotobuf methods. They are twice as fast as reflection, but accept
// invalid UTF-8 and some malformed input, so schema.scan checks the bytes separately.
type generated interface {
	proto.Message
	SizeVT() int
	MarshalToSizedBufferVT(buf []byte) (int, error)
	UnmarshalVTUnsafe(data []byte) error
}

// binaryCodec enforces messagesMax, and uses generated code for input that matches the schema
// exactly. Other input falls back to reflection, which also reports the errors.
type binaryCodec struct{ connect.StableCodec }

// NewBinary returns the protobuf codec.
func NewBinary() connect.Codec { return &binaryCodec{connectproto.NewBinaryCodec()} }

// UnmarshalRead implements connect.Codec. Decoded strings and bytes share one copy of the request,
// so clone any that outlive the call.
func (c *binaryCodec) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	into, ok := msg.(proto.Message)
	buffered, inMemory := src.(*bytes.Buffer)
	if !ok || !inMemory {
		return c.StableCodec.UnmarshalRead(ctx, src, msg)
	}
	data := buffered.Bytes() // avoids the standard codec's copy
	fast, ok := msg.(generated)
	s := schemas[reflect.TypeOf(msg)]
	if !ok || s == nil {
		return proto.Unmarshal(data, into)
	}
	r := s.scan(data)
	if r.messages > messagesMax {
		return fault.Invalid("request", limitRequest)
	}
	if r.irregular {
		return proto.Unmarshal(data, into)
	}
	proto.Reset(into)
	switch batch := msg.(type) {
	case *warifuv1.BatchClaimRequest:
		batch.Items = preallocClaims(countFields(data))
	case *warifuv1.BatchCompleteRequest:
		batch.Items = preallocCompletions(countFields(data))
	}
	return fast.UnmarshalVTUnsafe(bytes.Clone(data))
}

// claimSlot has storage for a claim with one digest, the common case.
type claimSlot struct {
	claim   warifuv1.ClaimRequest
	digest  warifuv1.Digest
	digests [1]*warifuv1.Digest
}

// preallocClaims returns an empty slice with n messages in its spare capacity, which the generated
// decoder reuses. That takes two allocations per batch instead of three per claim.
func preallocClaims(n int) []*warifuv1.ClaimRequest {
	n = min(n, claim.BatchItemsMax) // larger batches are rejected later
	slab, items := make([]claimSlot, n), make([]*warifuv1.ClaimRequest, n)
	for i := range slab {
		slot := &slab[i]
		slot.digests[0] = &slot.digest
		slot.claim.Digests = slot.digests[:0]
		items[i] = &slot.claim
	}
	return items[:0]
}

// preallocCompletions is like preallocClaims.
func preallocCompletions(n int) []*warifuv1.CompleteRequest {
	n = min(n, claim.BatchItemsMax)
	slab, items := make([]warifuv1.CompleteRequest, n), make([]*warifuv1.CompleteRequest, n)
	for i := range slab {
		items[i] = &slab[i]
	}
	return items[:0]
}

// MarshalWrite implements connect.Codec.
func (c *binaryCodec) MarshalWrite(ctx context.Context, dst io.Writer, msg any) error {
	fast, ok := msg.(generated)
	buffer, inMemory := dst.(*bytes.Buffer)
	s := schemas[reflect.TypeOf(msg)]
	if !ok || !inMemory || s == nil {
		return c.StableCodec.MarshalWrite(ctx, dst, msg)
	}
	size := fast.SizeVT()
	buffer.Grow(size)
	data := buffer.AvailableBuffer()[:size]
	if _, err := fast.MarshalToSizedBufferVT(data); err != nil || s.scan(data).irregular {
		return c.StableCodec.MarshalWrite(ctx, dst, msg)
	}
	_, err := buffer.Write(data)
	return err
}

// jsonCodec enforces tokensMax, and decodes from the transport's buffer without copying it.
type jsonCodec struct{ *connectproto.JSONCodec }

// NewJSON returns the JSON codec. It ignores unknown fields; see ReportUnknownFields.
func NewJSON() connect.Codec { return &jsonCodec{connectproto.NewJSONCodec()} }

// UnmarshalRead implements connect.Codec.
func (c *jsonCodec) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	into, ok := msg.(proto.Message)
	buffered, inMemory := src.(*bytes.Buffer)
	if !inMemory {
		buffered = &bytes.Buffer{}
		if _, err := buffered.ReadFrom(src); err != nil {
			return err
		}
	}
	if !ok || buffered.Len() == 0 {
		return c.JSONCodec.UnmarshalRead(ctx, buffered, msg) // reports the error
	}
	if excessiveJSON(buffered.Bytes()) {
		return fault.Invalid("request", limitRequest)
	}
	ignored, err := jsonrequest.Unmarshal(buffered.Bytes(), into)
	if len(ignored) > 0 && err == nil {
		noteUnknownFields(ctx, ignored)
	}
	return err
}

// excessiveJSON reports whether data has more than tokensMax objects and fields.
func excessiveJSON(data []byte) bool {
	if len(data) <= tokensMax {
		return false
	}
	n, inString := 0, false
	for i := 0; i < len(data); i++ {
		switch c := data[i]; {
		case inString && c == '\\':
			i++
		case c == '"':
			inString = !inString
		case !inString && (c == '{' || c == ':'):
			if n++; n > tokensMax {
				return true
			}
		}
	}
	return false
}
