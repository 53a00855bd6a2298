// Package idemconnect adds idempotency keys to connect-go v1, for the Connect, gRPC and gRPC-Web
// protocols. For connect-go v2, see idemconnect2.
//
//	mux.Handle(shopv1connect.NewOrdersHandler(orders,
//		connect.WithInterceptors(authenticate, idemconnect.ServerInterceptor(idempotent))))
package idemconnect

import (
	"context"
	"maps"
	"net/http"

	"connectrpc.com/connect"

	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// ServerInterceptor applies m to unary calls, and refuses streaming calls that have a key. Put
// interceptors that translate errors after it, so that it stores what the client gets.
func ServerInterceptor(m *idemrpc.Middleware) connect.Interceptor { return server{m} }

type server struct{ m *idemrpc.Middleware }

func methodOf(spec connect.Spec) rpc.Method {
	return rpc.MethodOf(spec.Procedure, spec.Schema, int32(spec.IdempotencyLevel)) //nolint:gosec // one of three constants
}

func (s server) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, request connect.AnyRequest) (response connect.AnyResponse, err error) {
		method := methodOf(request.Spec())
		info, isHandler := connect.CallInfoForHandlerContext(ctx)
		if !isHandler || request.Spec().IsClient || !s.m.Covers(method) {
			return next(ctx, request)
		}
		header, trailer := info.ResponseHeader(), info.ResponseTrailer()
		outerHeader, outerTrailer := header.Clone(), trailer.Clone()
		discardRun := func() { replace(header, outerHeader); replace(trailer, outerTrailer) }
		o := s.m.Unary(ctx, &rpc.Call{Method: method, Header: request.Header(), Request: request.Any(), Handle: func(ctx context.Context) rpc.Reply {
			discardRun()
			response, err = next(ctx, request)
			reply := rpc.Reply{Header: rpc.Changed(outerHeader, header), Trailer: rpc.Changed(outerTrailer, trailer)}
			addResult(&reply, request.Peer().Protocol, response, err)
			return reply
		}})
		if o.Pass {
			return next(ctx, request)
		}
		if o.Reply != nil {
			discardRun()
			maps.Copy(header, o.Reply.Header)
			maps.Copy(trailer, o.Reply.Trailer)
			response, err = nil, errorOf(o.Reply.Status)
			if err == nil {
				response = replayed{connect.NewResponse(&struct{}{}), o.Reply.Message}
			}
		}
		maps.Copy(header, o.Info)
		return response, err
	}
}

// addResult adds what connect-go sends for a handler's return values.
func addResult(reply *rpc.Reply, protocol string, response connect.AnyResponse, err error) {
	if err == nil {
		reply.Message = response.Any()
		merge(reply.Header, response.Header())
		merge(reply.Trailer, response.Trailer())
		return
	}
	failure := asError(err)
	reply.Status = statusOf(failure)
	switch {
	case connect.IsWireError(err): // another server's metadata is not passed on
	case protocol == connect.ProtocolConnect:
		merge(reply.Header, metaOf(failure))
	default:
		merge(reply.Trailer, metaOf(failure))
	}
}

// replayed is a response whose message type is known only at run time.
type replayed struct {
	connect.AnyResponse
	message any
}

func (r replayed) Any() any { return r.message }

func replace(to, from http.Header) {
	clear(to)
	maps.Copy(to, from.Clone())
}

func merge(to, from http.Header) {
	for name, values := range from {
		to[name] = append(to[name], values...)
	}
}

func (server) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (s server) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if !s.m.Covers(methodOf(conn.Spec())) {
			return next(ctx, conn)
		}
		if refusal := s.m.CheckStream(conn.RequestHeader(), nil); refusal != nil {
			return errorOf(refusal)
		}
		return next(ctx, checkedStream{conn, s.m})
	}
}

// checkedStream refuses a message that has a key.
type checkedStream struct {
	connect.StreamingHandlerConn
	m *idemrpc.Middleware
}

func (s checkedStream) Receive(message any) error {
	if err := s.StreamingHandlerConn.Receive(message); err != nil {
		return err
	}
	return errorOf(s.m.CheckStream(nil, message))
}
