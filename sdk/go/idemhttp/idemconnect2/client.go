package idemconnect2

import (
	"cmp"
	"context"
	"errors"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// ClientInterceptor gives each unary call a key and retries it with that key, as
// [idemrpc.ClientConfig] describes. Interceptors after it run once for each attempt. Do not put a
// retrying interceptor before it, because each of its attempts would get a new key.
func ClientInterceptor(c idemrpc.ClientConfig) connect.ClientInterceptor {
	name, retry := cmp.Or(c.KeyHeader, idem.HeaderKey), idem.Retry(c.Retry)
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			info, ok := connect.CallInfoForClientContext(ctx)
			if !ok || spec.StreamType != connect.StreamTypeUnary || methodOf(spec).ReadOnly() {
				return next(ctx, spec)
			}
			if err := retry.Check(); err != nil {
				return nil, connect.NewError(connect.CodeInternal, err.Error())
			}
			ctx, cancel := context.WithCancel(ctx)
			return &deferredCall{cancel: cancel, invoke: func(request, response any) (err error) {
				callerHeader, header := *info.RequestHeader(), headerOf(info.RequestHeader())
				if len(header.Values(name)) == 0 {
					header.Set(name, idem.Key(ctx))
				}
				rpc.Invoke(ctx, retry, func(ctx context.Context) *rpc.Failure {
					ctx, attempt := connect.NewClientContext(ctx)
					setAll(attempt.RequestHeader(), header)
					err = roundTrip(ctx, next, spec, request, response)
					*info = *attempt
					return failureOf(err, info)
				})
				*info.RequestHeader() = callerHeader // a context that the caller uses again gets a new key
				return err
			}}, nil
		}
	}
}

func roundTrip(ctx context.Context, open connect.ClientFunc, spec connect.Spec, request, response any) error {
	stream, err := open(ctx, spec)
	if err != nil {
		return err
	}
	// The result is complete without Close, whose error must not make a success look failed.
	defer func() { _ = stream.Close() }()
	if err := stream.Send(request); err != nil && !errors.Is(err, io.EOF) { // after EOF, Receive has the server's error
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	return stream.Receive(response)
}

func failureOf(err error, info *connect.CallInfo) *rpc.Failure {
	if err == nil {
		return nil
	}
	s := statusOf(err)
	code := connect.Code(s.GetCode()) //nolint:gosec // see statusOf
	broken := code == connect.CodeInternal || code == connect.CodeUnknown || errors.Is(err, io.ErrUnexpectedEOF)
	replayed := info.ResponseHeader().Has(idem.HeaderReplayed) || info.ResponseTrailer().Has(idem.HeaderReplayed)
	return &rpc.Failure{Status: s, Replayed: replayed, Broken: broken && !fromServer(err)}
}

// fromServer reports whether the server sent err. connect-go also marks the transport's errors as remote, but gives them a cause.
func fromServer(err error) bool {
	coded, ok := errors.AsType[*connect.Error](err)
	return ok && coded.IsRemote() && coded.Unwrap() == nil
}

// deferredCall is a unary stream that keeps its request, and makes all attempts in Receive.
type deferredCall struct {
	invoke   func(request, response any) error
	cancel   func()
	request  any
	received bool
}

func (*deferredCall) SendHeaders() error { return nil }
func (*deferredCall) CloseSend() error   { return nil }

func (c *deferredCall) Send(request any) error {
	c.request = request
	return nil
}

func (c *deferredCall) Receive(response any) error {
	if c.received {
		return io.EOF
	}
	c.received = true
	defer c.cancel()
	return c.invoke(c.request, response)
}

func (c *deferredCall) Close() error {
	c.cancel()
	return nil
}
