package idemhttp_test

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

type (
	structRequest  = connect.Request[structpb.Struct]
	structResponse = connect.Response[structpb.Struct]
)

// echoService is a connect-go service behind the middleware. It fails with the code in the field "fail".
type echoService struct {
	*httptest.Server
	runs atomic.Int32
}

func newEchoService(t *testing.T, change func(*idemhttp.Config)) *echoService {
	t.Helper()
	m, _ := newMiddlewareAndServer(t, change)
	s, mux := &echoService{}, http.NewServeMux()
	mux.Handle("/s.S/Pay", connect.NewUnaryHandler("/s.S/Pay", func(_ context.Context, r *structRequest) (*structResponse, error) {
		s.runs.Add(1)
		if code := r.Msg.GetFields()["fail"]; code != nil {
			return nil, connect.NewError(connect.Code(code.GetNumberValue()), errors.New("failed"))
		}
		return connect.NewResponse(r.Msg), nil
	}))
	mux.Handle("/s.S/Chat", connect.NewBidiStreamHandler("/s.S/Chat", func(context.Context, *connect.BidiStream[structpb.Struct, structpb.Struct]) error {
		s.runs.Add(1)
		return nil
	}))
	s.Server = httptest.NewUnstartedServer(m.Wrap(mux))
	s.EnableHTTP2 = true
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

// pay makes a unary call. An empty key sends no Idempotency-Key.
func (s *echoService) pay(t *testing.T, key string, fields map[string]any, options ...connect.ClientOption) error {
	t.Helper()
	message, err := structpb.NewStruct(fields)
	if err != nil {
		t.Fatal(err)
	}
	r := connect.NewRequest(message)
	r.Header().Set("X-Account", "acme")
	if key != "" {
		r.Header().Set(headerKey, key)
	}
	_, err = connect.NewClient[structpb.Struct, structpb.Struct](s.Client(), s.URL+"/s.S/Pay", options...).CallUnary(t.Context(), r)
	return err
}

// want checks a call's code (0 for success), the problem that its error names, and the total runs.
func (s *echoService) want(t *testing.T, err error, code connect.Code, p *problem, runs int32) {
	t.Helper()
	if code == 0 && err != nil || code != 0 && connect.CodeOf(err) != code || s.runs.Load() != runs {
		t.Fatalf("got %v after %d runs, want %v after %d", err, s.runs.Load(), code, runs)
	}
	if p != nil && !strings.Contains(err.Error(), p.slug) {
		t.Errorf("%v does not name %s", err, p.slug)
	}
}

func TestGRPCCallsAreRefusedUnlessKeylessAndOptional(t *testing.T) {
	t.Parallel()
	for _, protocol := range []connect.ClientOption{connect.WithGRPC(), connect.WithGRPCWeb()} {
		s := newEchoService(t, nil)
		s.want(t, s.pay(t, "k1", nil, protocol), connect.CodeUnimplemented, &rpcUnsupported, 0)
		s.want(t, s.pay(t, "", nil, protocol), connect.CodeUnimplemented, &rpcUnsupported, 0)
		s = newEchoService(t, func(c *idemhttp.Config) { c.Optional = true })
		s.want(t, s.pay(t, "k1", nil, protocol), connect.CodeUnimplemented, &rpcUnsupported, 0)
		s.want(t, s.pay(t, "", nil, protocol), 0, nil, 1)
	}
}

func TestOpenStreamIsRefusedWithoutReadingIt(t *testing.T) {
	t.Parallel()
	s := newEchoService(t, func(c *idemhttp.Config) { c.Optional, c.Key = true, idemhttp.JSONPointer("/id") })
	for _, protocol := range []connect.ClientOption{connect.WithProtoJSON(), connect.WithGRPC()} {
		stream := connect.NewClient[structpb.Struct, structpb.Struct](s.Client(), s.URL+"/s.S/Chat", protocol).CallBidiStream(t.Context())
		_ = stream.Send(&structpb.Struct{}) // Receive returns the error
		_, err := stream.Receive()
		_, _ = stream.CloseRequest(), stream.CloseResponse()
		s.want(t, err, connect.CodeUnimplemented, &rpcUnsupported, 0)
	}
}

// Protobuf encodes maps in random order, so retries differ in bytes. The order of a list matters.
func TestUnaryConnectRetryIsReplayedWhateverItsMapOrder(t *testing.T) {
	t.Parallel()
	fields := map[string]any{"a": 1, "b": 2, "c": map[string]any{"x": 1, "y": 2, "z": 3}, "d": []any{1, 2}}
	for _, option := range []connect.ClientOption{connect.WithClientOptions(), connect.WithSendGzip(), connect.WithProtoJSON()} {
		s := newEchoService(t, nil)
		for range 20 {
			s.want(t, s.pay(t, "k1", fields, option), 0, nil, 1)
		}
		reordered := map[string]any{"a": 1, "b": 2, "c": fields["c"], "d": []any{2, 1}}
		s.want(t, s.pay(t, "k1", reordered, option), connect.CodeInvalidArgument, &keyReused, 1)
	}
}

// NotFound is replayed, ResourceExhausted runs again, and Canceled leaves the key in flight.
func TestUnaryConnectErrorCodeDecidesWhetherARetryRuns(t *testing.T) {
	t.Parallel()
	s := newEchoService(t, func(c *idemhttp.Config) { c.ResponseBytesMax, c.RequestBytesMax = 200, 1000 })
	fail := func(code connect.Code) error { return s.pay(t, code.String(), map[string]any{"fail": int(code)}) }
	s.want(t, s.pay(t, "", nil), connect.CodeInvalidArgument, &keyMissing, 0)
	s.want(t, fail(connect.CodeNotFound), connect.CodeNotFound, nil, 1)
	s.want(t, fail(connect.CodeNotFound), connect.CodeNotFound, nil, 1)
	s.want(t, fail(connect.CodeResourceExhausted), connect.CodeResourceExhausted, nil, 2)
	s.want(t, fail(connect.CodeResourceExhausted), connect.CodeResourceExhausted, nil, 3)
	s.want(t, fail(connect.CodeCanceled), connect.CodeCanceled, nil, 4)
	s.want(t, fail(connect.CodeCanceled), connect.CodeAborted, &inFlight, 4)
	// A response that was too large to store cannot be replayed.
	noise := make([]byte, 300)
	rand.Read(noise)
	large := map[string]any{"text": hex.EncodeToString(noise)}
	s.want(t, s.pay(t, "large", large), 0, nil, 5)
	s.want(t, s.pay(t, "large", large), connect.CodeFailedPrecondition, &responseGone, 5)
	// A request that exceeds the limit once it is decompressed is refused.
	inflated := map[string]any{"text": strings.Repeat("x", 2000)}
	s.want(t, s.pay(t, "inflated", inflated, connect.WithSendGzip()), connect.CodeUnimplemented, &rpcUnsupported, 5)
}

// A stored record may have only the raw fingerprint.
func TestProtoRequestReplaysARecordWithARawFingerprint(t *testing.T) {
	t.Parallel()
	raw, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Fingerprint = idemhttp.RawContent() })
	h, proto := createdHandler(), withHeader("Content-Type", "application/proto")
	wantReplay(t, post(raw.Wrap(h), "/s.S/Pay", "\x08\x01", proto), false)
	wantReplay(t, post(newMiddleware(t, srv.Client(), nil).Wrap(h), "/s.S/Pay", "\x08\x01", proto), true)
	wantRuns(t, h, 1)
}
