// Package idemconnect2 adds idempotency keys to connect-go v2, for the Connect, gRPC and gRPC-Web
// protocols. For connect-go v1, see idemconnect.
//
//	server := connect.NewServer(authenticate, idemconnect2.ServerInterceptor(idempotent))
package idemconnect2

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// ServerInterceptor applies m to unary calls, and refuses streaming calls that have a key. Put
// interceptors that translate errors after it, so that it stores what the client gets.
func ServerInterceptor(m *idemrpc.Middleware) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			method := methodOf(spec)
			if !m.Covers(method) {
				return next(ctx, spec, stream)
			}
			info, ok := connect.CallInfoForServerContext(ctx)
			if !ok {
				info = new(connect.CallInfo)
			}
			if spec.StreamType == connect.StreamTypeUnary {
				return serveUnary(ctx, m, method, info, stream, func(ctx context.Context, s connect.ServerStream) error { return next(ctx, spec, s) })
			}
			if refusal := m.CheckStream(headerOf(info.RequestHeader()), nil); refusal != nil {
				return errorOf(refusal)
			}
			return next(ctx, spec, checkedStream{stream, m})
		}
	}
}

func methodOf(spec connect.Spec) rpc.Method {
	return rpc.MethodOf(spec.Procedure, spec.Schema, int32(spec.IdempotencyLevel))
}

func serveUnary(
	ctx context.Context, m *idemrpc.Middleware, method rpc.Method, info *connect.CallInfo, stream connect.ServerStream,
	next func(context.Context, connect.ServerStream) error,
) (err error) {
	call := &rpc.Call{Method: method, Header: headerOf(info.RequestHeader())}
	var request proto.Message
	if method.Descriptor != nil {
		request = rpc.NewMessage(method.Descriptor.Input())
		if err := stream.Receive(request); err != nil {
			return err
		}
		call.Request = request
	}
	header, trailer := info.ResponseHeader(), info.ResponseTrailer()
	outerHeader, outerTrailer := headerOf(header), headerOf(trailer)
	discardRun := func() { replace(header, outerHeader); replace(trailer, outerTrailer) }
	var response any
	call.Handle = func(ctx context.Context) rpc.Reply {
		discardRun()
		buffer := &bufferedStream{request: request}
		err = next(ctx, buffer)
		response = buffer.response
		return rpc.Reply{
			Message: response, Status: handlerStatus(err),
			Header: rpc.Changed(outerHeader, headerOf(header)), Trailer: rpc.Changed(outerTrailer, headerOf(trailer)),
		}
	}
	o := m.Unary(ctx, call)
	switch {
	case o.Pass && request == nil:
		return next(ctx, stream)
	case o.Pass:
		call.Handle(ctx)
	case o.Reply != nil:
		discardRun()
		setAll(header, o.Reply.Header)
		setAll(trailer, o.Reply.Trailer)
		response, err = o.Reply.Message, errorOf(o.Reply.Status)
	}
	setAll(header, o.Info)
	if err != nil || response == nil {
		return err
	}
	return stream.Send(response)
}

// bufferedStream gives the handler a request that was already received, and holds back its response.
type bufferedStream struct {
	request  proto.Message
	response any
}

func (s *bufferedStream) Receive(message any) error {
	from, to := s.request, rpc.AsProto(message)
	s.request = nil
	switch {
	case from == nil:
		return io.EOF
	case to == nil:
		return fmt.Errorf("idemconnect2: %T is not a Protobuf message", message)
	case to.ProtoReflect().Descriptor() == from.ProtoReflect().Descriptor():
		proto.Reset(to)
		proto.Merge(to, from)
		return nil
	}
	encoded, err := proto.Marshal(from)
	if err != nil {
		return err
	}
	return proto.Unmarshal(encoded, to)
}

func (*bufferedStream) SendHeaders() error { return nil }

func (s *bufferedStream) Send(message any) error {
	s.response = message
	if m, ok := message.(proto.Message); ok { // the handler may reuse it
		s.response = proto.Clone(m)
	}
	return nil
}

// checkedStream refuses a message that has a key.
type checkedStream struct {
	connect.ServerStream
	m *idemrpc.Middleware
}

func (s checkedStream) Receive(message any) error {
	if err := s.ServerStream.Receive(message); err != nil {
		return err
	}
	return errorOf(s.m.CheckStream(nil, message))
}

// headerOf returns a copy of h.
func headerOf(h *connect.Header) http.Header { return http.Header(maps.Collect(h.All())).Clone() }

func setAll(to *connect.Header, from http.Header) {
	for name, values := range from.Clone() {
		to.SetValues(name, values)
	}
}

func replace(to *connect.Header, from http.Header) {
	*to = connect.Header{}
	setAll(to, from)
}
