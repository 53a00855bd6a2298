package transport

import (
	"context"
	"errors"
	"io"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/sdk/go/shared/keyfile"
)

// keysPerCallMax allows for a file that changes again while a call is resent.
const keysPerCallMax = 3

// authorizeFromFile sends the file's current key with each call, on a stream too.
func authorizeFromFile(file *keyfile.File) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			return &keyedCall{ctx: ctx, spec: spec, next: next, file: file}, nil
		}
	}
}

// keyedCall implements connect.ClientStream for one unary call. Receive performs the whole round trip,
// and repeats it once for each other key if the server refuses one. A refused call has no effect,
// so the layers above need not know.
type keyedCall struct {
	ctx     context.Context //nolint:containedctx // ClientStream's methods take no context
	spec    connect.Spec
	next    connect.ClientFunc
	file    *keyfile.File
	request any
}

func (*keyedCall) SendHeaders() error { return nil }
func (*keyedCall) CloseSend() error   { return nil }
func (*keyedCall) Close() error       { return nil }

func (c *keyedCall) Send(request any) error {
	c.request = request
	return nil
}

func (c *keyedCall) Receive(response any) error {
	var refused []string
	for key := c.file.Key(); ; {
		err := c.roundTrip(key, response)
		if failed, ok := errors.AsType[*connect.Error](err); !ok || failed.Code() != connect.CodeUnauthenticated {
			return err
		}
		refused = append(refused, key)
		other, ok := c.file.Instead(key)
		if !ok || len(refused) == keysPerCallMax || slices.Contains(refused, other) {
			return err
		}
		key = other
	}
}

func (c *keyedCall) roundTrip(key string, response any) (err error) {
	ctx, header := requestHeader(c.ctx)
	header.Set("Authorization", "Bearer "+key)
	s, err := c.next(ctx, c.spec)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := s.Send(c.request); err != nil && !errors.Is(err, io.EOF) { // after EOF, Receive has the server's error
		return err
	}
	if err := s.CloseSend(); err != nil {
		return err
	}
	return s.Receive(response)
}
