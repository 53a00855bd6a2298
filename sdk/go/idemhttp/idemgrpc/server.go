// Package idemgrpc adds idempotency keys to grpc-go.
//
//	server := grpc.NewServer(
//		grpc.ChainUnaryInterceptor(authenticate, idemgrpc.UnaryServerInterceptor(idempotent)),
//		grpc.ChainStreamInterceptor(idemgrpc.StreamServerInterceptor(idempotent)),
//	)
package idemgrpc

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// UnaryServerInterceptor applies m to unary calls. Put interceptors that translate errors after it,
// so that it stores what the client gets.
//
// The handler's metadata is held back until its result is stored, even after [grpc.SendHeader].
// [grpc.SetSendCompressor] works only in an interceptor before this one.
func UnaryServerInterceptor(m *idemrpc.Middleware) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (response any, err error) {
		method := rpc.MethodOf(info.FullMethod, nil, 0)
		if !m.Covers(method) {
			return next(ctx, request)
		}
		var header, trailer metadata.MD
		o := m.Unary(ctx, &rpc.Call{Method: method, Header: requestHeader(ctx), Request: request, Handle: func(ctx context.Context) rpc.Reply {
			held := &heldMetadata{method: info.FullMethod}
			response, err = next(grpc.NewContextWithServerTransportStream(ctx, held), request)
			header, trailer = held.close()
			return rpc.Reply{Message: response, Status: statusOf(err).Proto(), Header: headerOf(header), Trailer: headerOf(trailer)}
		}})
		if o.Pass {
			return next(ctx, request)
		}
		if o.Reply != nil {
			response, err = o.Reply.Message, status.ErrorProto(o.Reply.Status)
			header, trailer = metadataOf(o.Reply.Header), metadataOf(o.Reply.Trailer)
		}
		if err == nil {
			header = metadata.Join(header, metadataOf(o.Info))
		} else { // a client's retry policy does not apply to a call that has received headers
			trailer = metadata.Join(trailer, metadataOf(o.Info))
		}
		// These fail if the caller has left, or an outer interceptor has sent the headers.
		_, _ = grpc.SetHeader(ctx, header), grpc.SetTrailer(ctx, trailer)
		return response, err
	}
}

// statusOf returns what grpc-go sends for a handler's error, or nil after a success.
func statusOf(err error) *status.Status {
	if s, ok := status.FromError(err); ok {
		return s
	}
	return status.FromContextError(err)
}

func requestHeader(ctx context.Context) http.Header {
	md, _ := metadata.FromIncomingContext(ctx)
	header := headerOf(md)
	header["Host"] = md.Get(":authority")
	return header
}

var errReturned = errors.New("idemgrpc: the handler has returned")

// heldMetadata collects what a handler passes to grpc.SetHeader, SendHeader and SetTrailer.
type heldMetadata struct {
	method string
	mu     struct {
		sync.Mutex
		header, trailer metadata.MD
		closed          bool
	}
}

func (h *heldMetadata) Method() string                  { return h.method }
func (h *heldMetadata) SetHeader(md metadata.MD) error  { return h.add(&h.mu.header, md) }
func (h *heldMetadata) SendHeader(md metadata.MD) error { return h.add(&h.mu.header, md) }
func (h *heldMetadata) SetTrailer(md metadata.MD) error { return h.add(&h.mu.trailer, md) }

func (h *heldMetadata) add(to *metadata.MD, md metadata.MD) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.closed {
		return errReturned
	}
	*to = metadata.Join(*to, md)
	return nil
}

func (h *heldMetadata) close() (header, trailer metadata.MD) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.closed = true
	return h.mu.header, h.mu.trailer
}

// StreamServerInterceptor refuses streaming calls that have a key, which cannot be deduplicated.
func StreamServerInterceptor(m *idemrpc.Middleware) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
		if !m.Covers(rpc.MethodOf(info.FullMethod, nil, 0)) {
			return next(server, stream)
		}
		if refusal := m.CheckStream(requestHeader(stream.Context()), nil); refusal != nil {
			return status.ErrorProto(refusal)
		}
		return next(server, checkedStream{stream, m})
	}
}

// checkedStream refuses a message that has a key.
type checkedStream struct {
	grpc.ServerStream
	m *idemrpc.Middleware
}

func (s checkedStream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil {
		return err
	}
	return status.ErrorProto(s.m.CheckStream(nil, message))
}
