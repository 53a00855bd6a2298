// Package inprocess connects a client to a Connect server in the same process, for tests.
package inprocess

import (
	"context"
	"sync/atomic"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectinprocess"
)

// New returns a transport whose calls end only after their handlers. With connectinprocess alone, the
// handler of a canceled call keeps running. It then races with the test, or outlives a synctest bubble.
func New(server *connect.Server) connect.Transport {
	front := connect.NewServer()
	front.SetUnknownHandler(func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if c, ok := ctx.Value(callKey{}).(*call); ok {
			defer close(c.handled)
		}
		info, _ := connect.CallInfoForServerContext(ctx)
		return server.Call(ctx, spec.Procedure, info, stream)
	})
	return transport{connectinprocess.New(front)}
}

type transport struct{ inner connect.Transport }

type callKey struct{}

func (t transport) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	c := &call{handled: make(chan struct{})}
	var err error
	if c.ClientStream, err = t.inner.NewClientStream(context.WithValue(ctx, callKey{}, c), spec); err != nil {
		return nil, err
	}
	return c, nil
}

type call struct {
	connect.ClientStream
	sent    atomic.Bool // the handler has been started
	handled chan struct{}
}

func (c *call) Send(message any) error {
	c.sent.Store(true)
	return c.ClientStream.Send(message)
}

// Close cancels the handler's context, and waits for the handler.
func (c *call) Close() error {
	err := c.ClientStream.Close()
	if c.sent.Load() {
		<-c.handled
	}
	return err
}
