package streams

import (
	"bytes"
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/stream"
	"github.com/warifu/warifu/sdk/go/shared/deadline"
)

// call implements connect.ServerStream for one unary call. It reads the message only
// on Receive, so that the interceptors can refuse a call before it takes memory.
type call struct {
	ctx       context.Context //nolint:containedctx // ServerStream's methods have no context parameter
	cfg       *Config
	info      connect.CallInfo
	procedure string
	timeout   time.Duration

	source  *conn // nil once the message is buffered
	unread  int
	message []byte
	out     *bytes.Buffer

	committed bool // the response shows that the store was written to
}

// buffer reads the message in advance, and reuses the given memory.
func (c *call) buffer(memory *[]byte) error {
	payload, err := stream.ReadPayload(c.source.in, c.unread)
	*memory = append((*memory)[:0], payload...)
	c.source, c.unread, c.message = nil, 0, *memory
	return err
}

// run appends the response to c.out, and reports whether the call succeeded.
func (c *call) run(ctx context.Context) bool {
	bounded := deadline.At(ctx, deadlineIn(c.timeout))
	defer bounded.Cancel()
	c.ctx = bounded
	start := c.out.Len()
	var err error
	if stream.Carries(c.procedure) {
		err = c.cfg.Dispatcher.Call(bounded, c.procedure, &c.info, c)
	} else {
		err = connect.NewError(connect.CodeUnimplemented, "this method is not available on a stream")
	}
	if err != nil {
		c.out.Truncate(start)
		c.fail(err)
	}
	return err == nil
}

func (c *call) fail(cause error) {
	public, ok := errors.AsType[*connect.Error](cause)
	if !ok {
		public = connect.NewError(connect.CodeUnknown, "")
	}
	payload, err := stream.MarshalError(public)
	if err != nil {
		payload = []byte{0xff} // malformed, so the client learns only that the outcome is unknown
	}
	frame := stream.BeginFrame(c.out, stream.Error)
	c.out.Write(payload)
	stream.EndFrame(c.out, frame)
}

func (c *call) Receive(msg any) (err error) {
	if c.source != nil {
		c.source.admit()
		size := c.unread
		c.unread = 0
		if c.message, err = stream.ReadPayload(c.source.in, size); err != nil {
			return connect.NewError(connect.CodeCanceled, "the request is incomplete").WithCause(err)
		}
	}
	c.info.ReceiveStats.Size = len(c.message)
	if err := c.cfg.Codec.UnmarshalRead(c.ctx, bytes.NewBuffer(c.message), msg); err != nil {
		return connect.NewError(connect.CodeInvalidArgument, "cannot decode the request").WithCause(err)
	}
	return nil
}

func (*call) SendHeaders() error { return nil }

func (c *call) Send(msg any) error {
	c.committed = hasCompletion(msg)
	frame := stream.BeginFrame(c.out, stream.Message)
	if err := c.cfg.Codec.MarshalWrite(c.ctx, c.out, msg); err != nil {
		return err
	}
	stream.EndFrame(c.out, frame)
	return nil
}
