// Package idemrpc makes unary gRPC and Connect methods idempotent. A retry with the same key gets
// the stored response or error, and the handler does not run again.
//
//	idempotent, err := idemrpc.New(idemrpc.Config{
//		Backend: client, Consumer: "orders-api", Principal: verifier.Principal, KeyField: "request_id",
//	})
//
// Install it with the adapter for your library, after the interceptor that authenticates:
// idemconnect for connect-go v1, idemconnect2 for connect-go v2, or the module idemgrpc for grpc-go.
// Each adapter also has a client interceptor, which adds a key and retries with it.
//
// Every call goes through package idemhttp as a POST to the procedure's path, so that package's
// guarantees apply. Handlers can use [idemhttp.Release], [idemhttp.Fail], [idemhttp.Grant] and
// [idemhttp.Tx]. The middleware's own errors carry a google.rpc.ErrorInfo with the domain [Domain].
package idemrpc
