package idemrpc_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemconnect"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemrpc"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// These tests need a Warifu server with faults and a clock. idemhttp/conformance tests each RPC library.

const procedure = "/shop.Orders/Pay"

// message stands in for an application's request and response. It has strings and a map.
type message = errdetails.ErrorInfo

// rpcTest has a Warifu server, and counts the runs of all handlers that serve starts.
type rpcTest struct {
	t      *testing.T
	warifu *warifutest.Server
	runs   atomic.Int32
	schema any
}

func newRPCTest(t *testing.T, policy warifutest.Policy) *rpcTest {
	t.Helper()
	r := &rpcTest{t: t, warifu: warifutest.NewServer(t)}
	r.warifu.Consumer("orders", policy)
	return r
}

func (r *rpcTest) config(c idemrpc.Config) idemrpc.Config {
	c.Consumer, c.Logger = "orders", slog.New(slog.DiscardHandler)
	if c.Backend == nil {
		c.Backend = r.warifu.Client()
	}
	if c.Principal == nil {
		c.Principal = func(*http.Request) (string, error) { return "acme", nil }
	}
	return c
}

// setIdempotencyLevel gives the method a schema, as generated code does.
func (r *rpcTest) setIdempotencyLevel(level string) {
	var file descriptorpb.FileDescriptorProto
	err := prototext.Unmarshal([]byte(`name: "shop.proto" package: "shop" dependency: "google/rpc/error_details.proto" service {name: "Orders"
		method {name: "Pay" input_type: ".google.rpc.ErrorInfo" output_type: ".google.rpc.ErrorInfo" options {idempotency_level: `+level+`}}}`), &file)
	d, fileErr := protodesc.NewFile(&file, protoregistry.GlobalFiles)
	if err := errors.Join(err, fileErr); err != nil {
		r.t.Fatal(err)
	}
	r.schema = d.Services().Get(0).Methods().Get(0)
}

// payFunc makes one call. An empty key sends no Idempotency-Key.
type payFunc func(key string, request *message, options ...connect.ClientOption) (*message, error)

// serve starts a replica, whose schema of the request is R.
func serve[R any](r *rpcTest, c idemrpc.Config, handle func(context.Context, *R) (*message, error)) payFunc {
	m, err := idemrpc.New(r.config(c))
	if err != nil {
		r.t.Fatal(err)
	}
	server := httptest.NewServer(connect.NewUnaryHandlerSimple(procedure, func(ctx context.Context, request *R) (*message, error) {
		r.runs.Add(1)
		return handle(ctx, request)
	}, connect.WithInterceptors(idemconnect.ServerInterceptor(m)), connect.WithSchema(r.schema)))
	r.t.Cleanup(server.Close)
	return func(key string, request *message, options ...connect.ClientOption) (*message, error) {
		call := connect.NewRequest(request)
		if key != "" {
			call.Header().Set("Idempotency-Key", key)
		}
		response, err := connect.NewClient[message, message](server.Client(), server.URL+procedure, options...).CallUnary(r.t.Context(), call)
		if err != nil {
			return nil, err
		}
		return response.Msg, nil
	}
}

func paid[R any](context.Context, *R) (*message, error) { return &message{Reason: "paid"}, nil }

func failing(c connect.Code) func(context.Context, *message) (*message, error) {
	return func(context.Context, *message) (*message, error) { return nil, connect.NewError(c, errors.New("no")) }
}

// summary returns the response's text, or the error's code and reason.
func summary(response *message, err error) string {
	failure, ok := errors.AsType[*connect.Error](err)
	if !ok {
		return response.GetReason()
	}
	var info errdetails.ErrorInfo
	if details := failure.Details(); len(details) > 0 && proto.Unmarshal(details[0].Bytes(), &info) == nil && info.GetDomain() == idemrpc.Domain {
		return failure.Code().String() + " " + info.GetReason()
	}
	return failure.Code().String()
}

// want checks a call's summary and the total runs.
func (r *rpcTest) want(got, want string, runs int32) {
	r.t.Helper()
	if got != want || r.runs.Load() != runs {
		r.t.Fatalf("got %q after %d runs, want %q after %d", got, r.runs.Load(), want, runs)
	}
}

func eventID(key string) string { return idemhttp.EventID("acme", http.MethodPost, procedure, key) }

func TestErrorCodeDecidesWhetherTheKeyIsStoredReleasedOrHeld(t *testing.T) {
	t.Parallel()
	const stored, released, inFlight = "stored", "released", "left"
	for _, c := range []struct {
		config idemrpc.Config
		codes  []connect.Code
		want   string
	}{
		// The codes are gRPC's: InvalidArgument, NotFound, AlreadyExists, FailedPrecondition and OutOfRange.
		{codes: []connect.Code{3, 5, 6, 9, 11}, want: stored},
		// PermissionDenied, ResourceExhausted, Aborted and Unauthenticated.
		{codes: []connect.Code{7, 8, 10, 16}, want: released},
		// Canceled, Unknown, DeadlineExceeded, Unimplemented, Internal, Unavailable and DataLoss.
		{codes: []connect.Code{1, 2, 4, 12, 13, 14, 15}, want: inFlight},
		{idemrpc.Config{FinalCodes: []code.Code{code.Code_ABORTED, code.Code_INTERNAL}}, []connect.Code{10, 13}, stored},
		{idemrpc.Config{RetryCodes: []code.Code{code.Code_NOT_FOUND, code.Code_UNAVAILABLE}}, []connect.Code{5, 14}, released},
		{idemrpc.Config{ServerErrors: idemhttp.ReleaseServerErrors}, []connect.Code{13}, released},
		{idemrpc.Config{ServerErrors: idemhttp.ReplayServerErrors}, []connect.Code{13}, stored},
	} {
		r := newRPCTest(t, warifutest.Policy{})
		for _, failure := range c.codes {
			r.runs.Store(0)
			pay, name := serve(r, c.config, failing(failure)), failure.String()
			r.want(summary(pay(name, &message{})), name, 1)
			switch again := summary(pay(name, &message{})); c.want {
			case stored:
				r.want(again, name, 1)
			case released:
				r.want(again, name, 2)
			default:
				r.want(again, "aborted IN_FLIGHT", 1)
			}
		}
	}
}

// NO_SIDE_EFFECTS calls are never deduplicated. IDEMPOTENT ones are if they have a key.
func TestIdempotentMethodsNeedNoKey(t *testing.T) {
	t.Parallel()
	for level, runs := range map[string]int32{"NO_SIDE_EFFECTS": 3, "IDEMPOTENT": 2} {
		r := newRPCTest(t, warifutest.Policy{})
		r.setIdempotencyLevel(level)
		pay := serve(r, idemrpc.Config{}, paid[message])
		r.want(summary(pay("", &message{})), "paid", 1)
		r.want(summary(pay("k1", &message{})), "paid", 2)
		r.want(summary(pay("k1", &message{})), "paid", runs)
	}
}

// Failing open runs the handler without deduplication.
func TestOutageFailsOpenOrClosedByPolicy(t *testing.T) {
	t.Parallel()
	for _, failOpen := range []bool{false, true} {
		r := newRPCTest(t, warifutest.Policy{FailOpen: failOpen})
		pay := serve(r, idemrpc.Config{}, paid[message])
		r.want(summary(pay("k1", &message{})), "paid", 1)
		r.warifu.Unavailable(0, warifutest.CallClaim)
		if got := summary(pay("k2", &message{})); failOpen {
			r.want(got, "paid", 2)
		} else {
			r.want(got, "unavailable UNAVAILABLE", 1)
		}
	}
}

func TestResponseIsNotSentUnlessItIsStored(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	pay := serve(r, idemrpc.Config{Lease: time.Second}, paid[message])
	down := r.warifu.Unavailable(0, warifutest.CallComplete)
	r.want(summary(pay("k1", &message{})), "unavailable OUTCOME_UNKNOWN", 1)
	down.End()
	retrying := idemconnect.ClientInterceptor(idemrpc.ClientConfig{Retry: idemhttp.Retry{Attempts: 20}})
	r.want(summary(pay("k1", &message{}, connect.WithInterceptors(retrying))), "paid", 1)
}

// Internal leaves the outcome unknown. Under Hold, the call is in doubt once its lease expires, and
// retries are refused until an operator resolves it.
func TestCallInDoubtReplaysTheOperatorsResolution(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{Hold: true})
	r.setIdempotencyLevel("IDEMPOTENCY_UNKNOWN")
	pay := serve(r, idemrpc.Config{}, failing(connect.CodeInternal))
	r.want(summary(pay("k1", &message{})), "internal", 1)
	r.want(summary(pay("k2", &message{})), "internal", 2)
	r.warifu.Clock.Advance(time.Minute)
	r.want(summary(pay("k1", &message{})), "aborted IN_DOUBT", 2)
	r.want(summary(pay("k2", &message{})), "aborted IN_DOUBT", 2)
	if d := r.warifu.Lookup("orders", eventID("k1")).Description; d.Operation != "POST "+procedure || d.Reference != "k1" {
		t.Errorf("description = %+v, want the procedure and the key", d)
	}
	r.warifu.ResolveDone("orders", eventID("k1"), warifu.Completion{ContentType: "application/json", Body: []byte(`{"reason": "by hand"}`)})
	r.warifu.ResolveDone("orders", eventID("k2"), warifu.Completion{})
	r.want(summary(pay("k1", &message{})), "by hand", 2)
	r.want(summary(pay("k2", &message{})), "failed_precondition RESPONSE_GONE", 2)
}

func TestOversizedResponseIsGoneButAnOversizedErrorKeepsItsCode(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("x", 2000)
	// The limit of 1024 bytes is first the middleware's, and then the consumer's.
	for limit, policy := range map[int]warifutest.Policy{1024: {}, 0: {ResultBytesMax: 1024}} {
		r := newRPCTest(t, policy)
		pay := serve(r, idemrpc.Config{ResponseBytesMax: limit}, func(_ context.Context, request *message) (*message, error) {
			if request.GetReason() == "fail" {
				return nil, connect.NewError(connect.CodeNotFound, errors.New(large))
			}
			return &message{Reason: large}, nil
		})
		r.want(summary(pay("k1", &message{})), large, 1)
		r.want(summary(pay("k1", &message{})), "failed_precondition RESPONSE_GONE", 1)
		for range 2 {
			r.want(summary(pay("k2", &message{Reason: "fail"})), "not_found", 2)
		}
	}
}

// The older replica's request type has no fields, so it sees all of them as unknown.
func TestReplicasWithDifferentSchemasReplayEachOther(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	older, newer := serve(r, idemrpc.Config{}, paid[emptypb.Empty]), serve(r, idemrpc.Config{}, paid[message])
	request := &message{Reason: "tea", Domain: "shop"}
	r.want(summary(older("k1", request)), "paid", 1)
	r.want(summary(newer("k1", request)), "paid", 1)
	r.want(summary(newer("k1", &message{Reason: "coffee"})), "invalid_argument KEY_REUSED", 1)
	r.want(summary(newer("k2", request)), "paid", 2)
	r.want(summary(older("k2", request)), "paid", 2)
	request.Metadata = map[string]string{"a": "1", "b": "2", "c": "3", "d": "4"}
	for range 10 {
		r.want(summary(older("k3", request)), "paid", 3)
	}
	r.want(summary(older("k3", request, connect.WithProtoJSON())), "paid", 3)
}

func TestFingerprintIgnoresFieldOrderAndIgnoredFields(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	pay := serve(r, idemrpc.Config{IgnoreFields: []string{"google.rpc.ErrorInfo.metadata"}}, paid[message])
	r.want(summary(pay("k1", &message{Reason: "tea", Domain: "shop"})), "paid", 1)
	// Reason is set as an unknown field, which is encoded after the others.
	reversed := &message{Domain: "shop", Metadata: map[string]string{"sent": "later"}}
	reversed.ProtoReflect().SetUnknown(protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), "tea"))
	r.want(summary(pay("k1", reversed)), "paid", 1)
}

func TestKeyOfThePreviousPrincipalStillReplays(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	r.want(summary(serve(r, idemrpc.Config{}, paid[message])("k1", &message{})), "paid", 1)
	pay := serve(r, idemrpc.Config{
		Principal: func(*http.Request) (string, error) { return "acme/ann", nil },
		Previous:  &idemhttp.Previous{Principal: r.config(idemrpc.Config{}).Principal},
	}, paid[message])
	r.want(summary(pay("k1", &message{})), "paid", 1)
	r.want(summary(pay("k2", &message{})), "paid", 2)
}

func TestRetriedTransactionGetsTheOriginalRequest(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	type run = func(context.Context, string) (warifu.Completion, error)
	backend := &idemhttp.Transactional[string]{Apply: func(ctx context.Context, _ warifu.Event, run run) (warifu.Result, error) {
		_, _ = run(ctx, " rolled back")
		_, err := run(ctx, " committed")
		return warifu.Result{Applied: true, Accepted: true}, err
	}}
	pay := serve(r, idemrpc.Config{Backend: backend}, func(ctx context.Context, request *message) (*message, error) {
		tx, _ := idemhttp.Tx[string](ctx)
		request.Reason += tx
		return request, nil
	})
	r.want(summary(pay("k1", &message{Reason: "tea"})), "tea committed", 2)
}

func TestTimedOutHandlerCanReleaseItsKey(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	pay := serve(r, idemrpc.Config{HandlerTimeout: time.Second}, func(ctx context.Context, _ *message) (*message, error) {
		<-ctx.Done()
		idemhttp.Release(ctx)
		return nil, ctx.Err()
	})
	r.want(summary(pay("k1", &message{})), "deadline_exceeded", 1)
	r.want(summary(serve(r, idemrpc.Config{}, paid[message])("k1", &message{})), "paid", 2)
}

func TestNewRejectsInvalidConfigs(t *testing.T) {
	t.Parallel()
	r := newRPCTest(t, warifutest.Policy{})
	const service = "/warifu.v1.ProblemService/"
	if _, err := idemrpc.New(r.config(idemrpc.Config{Methods: []string{service, service + "ListProblems"}})); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]idemrpc.Config{
		"unknown method":    {Methods: []string{service + "Nothing"}},
		"no leading slash":  {Methods: []string{service[1:] + "ListProblems"}},
		"no trailing slash": {Methods: []string{strings.TrimSuffix(service, "/")}},
		"unknown key field": {Methods: []string{service}, KeyField: "requestId"},
		"JSON pointer":      {KeyField: "/request_id"},
		"short field name":  {IgnoreFields: []string{"sent_at"}},
		"OK as an error":    {FinalCodes: []code.Code{code.Code_OK}},
		"code in both":      {FinalCodes: []code.Code{code.Code_ABORTED}, RetryCodes: []code.Code{code.Code_ABORTED}},
		"negative timeout":  {HandlerTimeout: -1},
		"idemhttp's limit":  {Wait: time.Hour},
	} {
		if _, err := idemrpc.New(r.config(c)); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	if _, err := idemrpc.New(idemrpc.Config{Consumer: "orders", Principal: r.config(idemrpc.Config{}).Principal}); err == nil {
		t.Error("no backend: accepted")
	}
}
