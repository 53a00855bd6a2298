package rpc

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"testing"

	"connectrpc.com/connect"
	connect2 "connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/warifu/warifu/sdk/go/idemhttp/idemconnect"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemconnect2"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemgrpc"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
)

// result is what a client got.
type result struct {
	text     string // the response's username, or the error's code and the reason in its details
	message  string // of the error
	metadata http.Header
}

// client makes one unary call, with the header as its metadata.
type client func(ctx context.Context, request *pb.SimpleRequest, header http.Header) result

// clients connect each library's client to an address. With a configuration, the client gets the
// interceptor that adds idempotency keys and retries.
var clients = map[string]func(*testing.T, string, *idemrpc.ClientConfig) client{
	"grpc-go": grpcClient, "connect-go": connectClient(), "connect-go JSON": connectClient(connect.WithProtoJSON()),
	"connect-go gRPC-Web": connectClient(connect.WithGRPCWeb()), "connect-go v2": connect2Client(),
	"connect-go v2 gRPC": connect2Client(connecthttp.WithGRPC()),
}

func errorResult(code codes.Code, message string, header http.Header, details ...any) result {
	r := result{code.String(), message, header}
	for _, detail := range details {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			r.text += " " + info.GetReason()
		}
	}
	return r
}

func dial(t *testing.T, address string, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	conn := must(grpc.NewClient(address, append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...))
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func grpcClient(t *testing.T, address string, c *idemrpc.ClientConfig) client {
	t.Helper()
	var options []grpc.DialOption
	if c != nil {
		options = append(options, grpc.WithUnaryInterceptor(idemgrpc.UnaryClientInterceptor(*c)))
	}
	service := pb.NewTestServiceClient(dial(t, address, options...))
	return func(ctx context.Context, request *pb.SimpleRequest, header http.Header) result {
		sent := metadata.MD{}
		for name, values := range header {
			sent.Set(name, values...)
		}
		ctx = metadata.NewOutgoingContext(ctx, sent)
		var head, trailer metadata.MD
		response, err := service.UnaryCall(ctx, request, grpc.Header(&head), grpc.Trailer(&trailer))
		got := http.Header{}
		for name, values := range metadata.Join(head, trailer) {
			if got.Set(name, values[0]); name == "x-raw-bin" {
				got.Set(name, connect.EncodeBinaryHeader([]byte(values[0])))
			}
		}
		if s := status.Convert(err); s != nil {
			return errorResult(s.Code(), s.Message(), got, s.Details()...)
		}
		if len(head["x-cost"])+len(trailer["x-run"]) > 0 {
			t.Errorf("headers %v and trailers %v are mixed up", head, trailer)
		}
		return result{text: response.GetUsername(), metadata: got}
	}
}

func httpClient(t *testing.T) *http.Client {
	t.Helper()
	c := &http.Client{Transport: &http.Transport{Protocols: h2c()}}
	t.Cleanup(c.CloseIdleConnections)
	return c
}

func connectClient(options ...connect.ClientOption) func(*testing.T, string, *idemrpc.ClientConfig) client {
	return func(t *testing.T, address string, c *idemrpc.ClientConfig) client {
		t.Helper()
		var interceptors []connect.Interceptor
		if c != nil {
			interceptors = append(interceptors, idemconnect.ClientInterceptor(*c))
		}
		service := connect.NewClient[pb.SimpleRequest, pb.SimpleResponse](httpClient(t), "http://"+address+unaryCall,
			connect.WithClientOptions(options...), connect.WithInterceptors(interceptors...))
		return func(ctx context.Context, request *pb.SimpleRequest, header http.Header) result {
			call := connect.NewRequest(request)
			maps.Copy(call.Header(), header)
			response, err := service.CallUnary(ctx, call)
			if call.Header().Get(headerKey) != header.Get(headerKey) {
				t.Error("the request would keep its key for the next call")
			}
			if failure, ok := errors.AsType[*connect.Error](err); ok {
				var details []any
				for _, detail := range failure.Details() {
					details = append(details, must(detail.Value()))
				}
				return errorResult(codes.Code(failure.Code()), failure.Message(), failure.Meta(), details...)
			}
			maps.Copy(response.Header(), response.Trailer())
			return result{text: response.Msg.GetUsername(), metadata: response.Header()}
		}
	}
}

func connect2Client(options ...connecthttp.Option) func(*testing.T, string, *idemrpc.ClientConfig) client {
	return func(t *testing.T, address string, c *idemrpc.ClientConfig) client {
		t.Helper()
		var interceptors []connect2.ClientInterceptor
		if c != nil {
			interceptors = append(interceptors, idemconnect2.ClientInterceptor(*c))
		}
		service := connect2.NewClient(connecthttp.NewTransport(httpClient(t), "http://"+address, options...), interceptors...)
		return func(ctx context.Context, request *pb.SimpleRequest, header http.Header) result {
			ctx, info := connect2.NewClientContext(ctx)
			for name, values := range header {
				info.RequestHeader().SetValues(name, values)
			}
			var response pb.SimpleResponse
			err := service.CallUnary(ctx, unarySpec, request, &response)
			if info.RequestHeader().Get(headerKey) != header.Get(headerKey) {
				t.Error("the context would keep its key for the next call")
			}
			got := http.Header(maps.Collect(info.ResponseHeader().All()))
			maps.Insert(got, info.ResponseTrailer().All())
			if err == nil {
				return result{text: response.GetUsername(), metadata: got}
			}
			failure, ok := errors.AsType[*connect2.Error](err)
			if !ok {
				return result{text: err.Error()}
			}
			var details []any
			for _, detail := range failure.Details() {
				details = append(details, must(connectproto.UnmarshalErrorDetail(detail)))
			}
			return errorResult(codes.Code(failure.Code()), failure.Message(), got, details...)
		}
	}
}
