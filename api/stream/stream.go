// Package stream defines the framing that the SDKs and the server use on a stream.
// It is not a stable API: applications call the RPCs.
//
// A stream is a WebSocket whose binary messages hold whole frames. The server's first frame is
// Ping if it accepts the stream, and GoAway if it is full, draining or cut off from its store. An
// HTTP error would make some balancers mark the server as down.
//
// A stream carries the same unary calls as HTTP, one at a time, without the header
// parsing and goroutine handoffs of an HTTP request. A frame is one byte of [Kind],
// a four-byte big-endian length and a payload. The client sends a Header frame and
// a Message frame. The server responds with one Message, Error or GoAway frame.
//
// The client may also send a Pair frame and two calls. The server
// runs them concurrently, and then responds to the second and to the first. One GoAway declines both.
package stream

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// The handshake.
const (
	// OfferHeader is set to Protocol on responses of a server that accepts streams.
	OfferHeader = "Warifu-Stream"
	// Protocol is the value of OfferHeader.
	Protocol = "warifu-stream/1"
	// Path receives the upgrade request.
	Path = "/warifu.v1.Stream"
	// SubprotocolHeader is set to Subprotocol beside OfferHeader. Clients, also those of 0.2.0, need both.
	SubprotocolHeader = "Warifu-Stream-Subprotocol"
	// Subprotocol is the WebSocket subprotocol.
	Subprotocol = "warifu.stream.v1"
)

// Carries reports whether a procedure may be called on a stream. Long polls stay on HTTP, where the
// server can detect a client disconnect.
func Carries(procedure string) bool {
	switch procedure {
	case warifuv1connect.ClaimServiceBatchClaimProcedure,
		warifuv1connect.ClaimServiceBatchCompleteProcedure,
		warifuv1connect.ClaimServiceExtendProcedure,
		warifuv1connect.ClaimServiceSaveProcedure:
		return true
	}
	return false
}

// Kind is the type of a frame.
type Kind byte

// The kinds of frames. The server closes the stream after Error and GoAway.
const (
	Header  Kind = 1 // see AppendHeader
	Message Kind = 2 // a request or response in binary protobuf
	Error   Kind = 3 // see MarshalError
	GoAway  Kind = 4 // empty; the server has not started a call since its last response
	Pair    Kind = 5 // empty; two calls follow
	Ping    Kind = 6 // empty; the server is alive, and may still be running a call
	// Elapsed precedes a response while the server's store is near. It holds
	// the time that the server took, so the client can tell load from distance. See PutElapsed.
	Elapsed Kind = 7
)

// NearLatency is the time within which a near server or store responds when it has no other work.
const NearLatency = 5 * time.Millisecond

// PairBytesMax limits the message of a pair's first call, which the server holds while it reads the second.
const PairBytesMax = 16 << 10

const prefixBytes = 5

// ErrMalformed means that the peer broke the framing rules.
var ErrMalformed = errors.New("malformed stream frame")

// BeginFrame appends the prefix of a frame to b and returns its offset. The caller
// appends the payload and calls EndFrame.
func BeginFrame(b *bytes.Buffer, kind Kind) (offset int) {
	offset = b.Len()
	b.Write([]byte{byte(kind), 0, 0, 0, 0})
	return offset
}

// EndFrame sets the length of the frame that begins at offset.
func EndFrame(b *bytes.Buffer, offset int) {
	size := b.Len() - offset - prefixBytes
	binary.BigEndian.PutUint32(b.Bytes()[offset+1:], uint32(size)) //nolint:gosec // messages are a few MiB at most
}

// ReadPrefix reads the kind and payload size of the next frame. It fails with
// ErrMalformed if the size exceeds sizeMax.
func ReadPrefix(r *bufio.Reader, sizeMax int) (kind Kind, size int, err error) {
	prefix, err := r.Peek(prefixBytes)
	if err != nil {
		return 0, 0, err
	}
	kind, length := Kind(prefix[0]), int64(binary.BigEndian.Uint32(prefix[1:]))
	if length > int64(sizeMax) {
		return 0, 0, fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrMalformed, length, sizeMax)
	}
	_, err = r.Discard(prefixBytes)
	return kind, int(length), err
}

// ReadPayload reads size bytes. The result is valid until the next read from r.
func ReadPayload(r *bufio.Reader, size int) ([]byte, error) {
	if size > r.Size() {
		payload := make([]byte, size)
		_, err := io.ReadFull(r, payload)
		return payload, err
	}
	payload, err := r.Peek(size)
	if err != nil {
		return nil, err
	}
	_, err = r.Discard(size)
	return payload, err
}
