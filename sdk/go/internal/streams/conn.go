package streams

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/stream"
)

// responseBytesMax is several times the largest response to a batch.
const responseBytesMax = 64 << 20

// errNotStarted means that the server did not start the call, so it is safe to resend as an
// ordinary HTTP request.
var errNotStarted = errors.New("the call was not started")

// conn is an HTTP connection that was upgraded to the framed protocol of package stream. The
// calling goroutine does all of its I/O.
type conn struct {
	socket net.Conn
	body   io.ReadWriteCloser
	in     *bufio.Reader
	out    bytes.Buffer
	used   time.Time
}

func (c *conn) close() { _ = c.body.Close() } // no call is in flight, so the error does not matter

// call sends one request and reads its response. An error leaves the connection unusable.
func (c *conn) call(ctx context.Context, codec connect.Codec, procedure string, header *connect.Header, request, response any) error {
	deadline, _ := ctx.Deadline()
	c.out.Reset()
	frame := stream.BeginFrame(&c.out, stream.Header)
	c.out.Write(stream.AppendHeader(c.out.AvailableBuffer(), procedure, time.Until(deadline), header))
	stream.EndFrame(&c.out, frame)
	frame = stream.BeginFrame(&c.out, stream.Message)
	if codec.MarshalWrite(ctx, &c.out, request) != nil || c.socket.SetDeadline(deadline) != nil {
		return errNotStarted
	}
	stream.EndFrame(&c.out, frame)
	if n, err := c.body.Write(c.out.Bytes()); err != nil {
		if n < c.out.Len() && !errors.Is(err, os.ErrDeadlineExceeded) {
			return errNotStarted // the server runs only whole requests
		}
		return networkError(err)
	}
	return c.receive(ctx, codec, response)
}

func (c *conn) receive(ctx context.Context, codec connect.Codec, response any) error {
	kind, size, err := stream.ReadPrefix(c.in, responseBytesMax)
	if err != nil {
		return networkError(err)
	}
	payload, err := stream.ReadPayload(c.in, size)
	if err != nil {
		return networkError(err)
	}
	switch kind {
	case stream.GoAway:
		return errNotStarted
	case stream.Message:
		if err = codec.UnmarshalRead(ctx, bytes.NewBuffer(payload), response); err == nil {
			return nil
		}
	case stream.Error:
		var remote *connect.Error
		if remote, err = stream.UnmarshalError(payload); err == nil {
			return remote
		}
	default:
		err = stream.ErrMalformed
	}
	return connect.NewError(connect.CodeUnknown, "cannot decode the response").WithCause(err)
}

// networkError gives err the code that the HTTP transport uses for the same failure.
func networkError(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return connect.NewError(connect.CodeDeadlineExceeded, "no response before the deadline").WithCause(context.DeadlineExceeded)
	}
	return connect.NewError(connect.CodeUnavailable, "the connection was lost").WithCause(err)
}
