package idemgrpc

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// UnaryClientInterceptor gives each unary call a key and retries it with that key, as
// [idemrpc.ClientConfig] describes. Interceptors after it run once for each attempt, and the retries
// of a service config keep the key. Do not put a retrying interceptor before it, because each of its
// attempts would get a new key.
func UnaryClientInterceptor(c idemrpc.ClientConfig) grpc.UnaryClientInterceptor {
	name, retry := cmp.Or(c.KeyHeader, idem.HeaderKey), idem.Retry(c.Retry)
	return func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption) (err error) {
		if rpc.MethodOf(method, nil, 0).ReadOnly() {
			return next(ctx, method, request, response, conn, opts...)
		}
		if err := retry.Check(); err != nil {
			return status.Error(codes.Internal, err.Error())
		}
		if md, _ := metadata.FromOutgoingContext(ctx); len(md.Get(name)) == 0 {
			ctx = metadata.AppendToOutgoingContext(ctx, name, idem.Key(ctx))
		}
		rpc.Invoke(ctx, retry, func(ctx context.Context) *rpc.Failure {
			var header, trailer metadata.MD
			if err = next(ctx, method, request, response, conn, append(slices.Clip(opts), grpc.Header(&header), grpc.Trailer(&trailer))...); err == nil {
				return nil
			}
			return &rpc.Failure{Status: statusOf(err).Proto(), Replayed: len(metadata.Join(header, trailer).Get(idem.HeaderReplayed)) > 0}
		})
		return err
	}
}
