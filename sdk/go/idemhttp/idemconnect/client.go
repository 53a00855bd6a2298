package idemconnect

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"

	"connectrpc.com/connect"

	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// ClientInterceptor gives each unary call a key and retries it with that key, as
// [idemrpc.ClientConfig] describes. Interceptors after it run once for each attempt. Do not put a
// retrying interceptor before it, because each of its attempts would get a new key.
func ClientInterceptor(c idemrpc.ClientConfig) connect.Interceptor {
	name, retry := cmp.Or(c.KeyHeader, idem.HeaderKey), idem.Retry(c.Retry)
	return connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, request connect.AnyRequest) (response connect.AnyResponse, err error) {
			if !request.Spec().IsClient || methodOf(request.Spec()).ReadOnly() {
				return next(ctx, request)
			}
			if err := retry.Check(); err != nil {
				return nil, connect.NewError(connect.CodeInternal, err)
			}
			header := request.Header().Clone()
			if len(header.Values(name)) == 0 {
				header.Set(name, idem.Key(ctx))
			}
			rpc.Invoke(ctx, retry, func(ctx context.Context) *rpc.Failure {
				response, err = next(ctx, attempt{request, header.Clone()})
				return failureOf(err)
			})
			return response, err
		}
	})
}

// attempt has its own headers, so that a request that the caller sends again gets a new key.
type attempt struct {
	connect.AnyRequest
	header http.Header
}

func (a attempt) Header() http.Header { return a.header }

func failureOf(err error) *rpc.Failure {
	if err == nil {
		return nil
	}
	failure := asError(err)
	broken := failure.Code() == connect.CodeInternal || failure.Code() == connect.CodeUnknown || errors.Is(err, io.ErrUnexpectedEOF)
	return &rpc.Failure{
		Status: statusOf(failure), Replayed: metaOf(failure).Get(idem.HeaderReplayed) != "", Broken: broken && !connect.IsWireError(err),
	}
}
