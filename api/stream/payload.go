package stream

import (
	"encoding/binary"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// AppendHeader appends the payload of a Header frame: the timeout in milliseconds as
// a varint, then the procedure and each header name and value as length-prefixed strings.
func AppendHeader(b []byte, procedure string, timeout time.Duration, header *connect.Header) []byte {
	b = protowire.AppendVarint(b, uint64(max(timeout.Milliseconds(), 1)))
	b = protowire.AppendString(b, procedure)
	for name, values := range header.All() {
		for _, value := range values {
			b = protowire.AppendString(protowire.AppendString(b, name), value)
		}
	}
	return b
}

// ParseHeader is the inverse of AppendHeader. It caps the timeout at timeoutMax.
func ParseHeader(b []byte, timeoutMax time.Duration, header *connect.Header) (procedure string, timeout time.Duration, err error) {
	ms, n := protowire.ConsumeVarint(b)
	if n < 0 {
		return "", 0, ErrMalformed
	}
	timeout = time.Duration(min(ms, uint64(timeoutMax.Milliseconds()))) * time.Millisecond //nolint:gosec // timeoutMax is positive
	b = b[n:]
	next := func() string {
		s, n := protowire.ConsumeString(b)
		if n < 0 {
			b, err = nil, ErrMalformed
			return ""
		}
		b = b[n:]
		return s
	}
	procedure = next()
	for len(b) > 0 {
		header.Add(next(), next())
	}
	return procedure, timeout, err
}

// ElapsedBytes is the size of a whole Elapsed frame.
const ElapsedBytes = prefixBytes + 4

// PutElapsed writes an Elapsed frame, whose payload is big-endian microseconds.
func PutElapsed(frame []byte, d time.Duration) {
	frame[0] = byte(Elapsed)
	binary.BigEndian.PutUint32(frame[1:], ElapsedBytes-prefixBytes)
	binary.BigEndian.PutUint32(frame[prefixBytes:], uint32(d.Microseconds())) //nolint:gosec // calls end within a minute
}

// ParseElapsed reads the payload of an Elapsed frame.
func ParseElapsed(payload []byte) (time.Duration, error) {
	if len(payload) != ElapsedBytes-prefixBytes {
		return 0, ErrMalformed
	}
	return time.Duration(binary.BigEndian.Uint32(payload)) * time.Microsecond, nil
}

const typeURLPrefix = "type.googleapis.com/"

// MarshalError returns the payload of an Error frame, a google.rpc.Status.
func MarshalError(e *connect.Error) ([]byte, error) {
	s := &status.Status{Code: int32(e.Code()), Message: strings.ToValidUTF8(e.Message(), "?")} //nolint:gosec // codes are 1-16
	for _, d := range e.Details() {
		s.Details = append(s.Details, &anypb.Any{TypeUrl: typeURLPrefix + d.Type, Value: d.Value})
	}
	return proto.Marshal(s)
}

// UnmarshalError is the inverse of MarshalError.
func UnmarshalError(b []byte) (*connect.Error, error) {
	var s status.Status
	if proto.Unmarshal(b, &s) != nil {
		return nil, ErrMalformed
	}
	e := connect.NewError(connect.Code(s.GetCode()), s.GetMessage()) //nolint:gosec // an unknown code stays unknown
	for _, d := range s.GetDetails() {
		e = e.WithDetail(&connect.ErrorDetail{Type: strings.TrimPrefix(d.GetTypeUrl(), typeURLPrefix), Value: d.GetValue()})
	}
	return e.WithRemote(), nil
}
