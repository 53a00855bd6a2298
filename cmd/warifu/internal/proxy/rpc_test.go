package proxy

import (
	"context"
	"net/http"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/structpb"
)

func TestConnectIsDeduplicatedAndGRPCWebIsRefused(t *testing.T) {
	t.Parallel()
	r := newProxyFixture(t, fixtureOptions{}, connect.NewUnaryHandlerSimple("/s.S/Pay", func(_ context.Context, m *structpb.Struct) (*structpb.Struct, error) {
		return m, nil
	}).ServeHTTP)
	message, err := structpb.NewStruct(map[string]any{"a": 1, "b": 2, "c": 3, "d": 4})
	must(t, err)
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	pay := func(key string, options ...connect.ClientOption) string {
		request := connect.NewRequest(message)
		request.Header().Set("Authorization", "Bearer alice")
		if key != "" {
			request.Header().Set("Idempotency-Key", key)
		}
		if _, err := connect.NewClient[structpb.Struct, structpb.Struct](client, r.url+"/s.S/Pay", options...).CallUnary(t.Context(), request); err != nil {
			return connect.CodeOf(err).String()
		}
		return "ok"
	}
	// Protobuf may encode the map in any order, yet all 20 calls are one request: the service runs once.
	for range 20 {
		r.wantResponseAndRuns(pay("k1"), "ok", 1)
	}
	// gRPC-Web is rejected with a key, and passes through without one.
	r.wantResponseAndRuns(pay("k2", connect.WithGRPCWeb()), "unimplemented", 1)
	r.wantResponseAndRuns(pay("", connect.WithGRPCWeb()), "ok", 2)
}
