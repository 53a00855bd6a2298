package interceptor

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const procedure = "/test.v1.Test/Call"

// call runs one RPC through a chain, as a transport does.
func call(ctx context.Context, handler connect.ServerFunc, chain ...connect.ServerInterceptor) (*connect.CallInfo, error) {
	s := connect.NewServer(chain...)
	s.Register(connect.Method{Spec: connect.Spec{Procedure: procedure}, Handler: handler})
	info := &connect.CallInfo{}
	return info, s.Call(ctx, procedure, info, nil)
}

func methodTable(m Method) Methods { return Methods{procedure: &m} }

func okHandler(context.Context, connect.Spec, connect.ServerStream) error { return nil }

// reasonOf returns the reason that a client would receive, or -1 for success.
func reasonOf(err error) warifuv1.Reason {
	if err == nil {
		return -1
	}
	return fault.Of(err).Reason
}

func TestPanicIsLoggedAndReturnedAsAnInternalError(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	for _, value := range []any{"boom 4711", errors.New("boom 4711"), &bytes.Buffer{}} {
		log.Reset()
		info, err := call(t.Context(), func(context.Context, connect.Spec, connect.ServerStream) error { panic(value) },
			RequestID(methodTable(Method{Name: "Call"}), time.Now), Log(logger, time.Now, nil), Recover(logger))
		if connect.CodeOf(err) != connect.CodeInternal || strings.Contains(err.Error(), "4711") || fault.Of(err).NotApplied() {
			t.Errorf("error after a panic = %v, want internal, possibly applied, without the panic value", err)
		}
		id := info.ResponseHeader().Get(RequestIDHeader)
		if id == "" || !strings.Contains(log.String(), id) || !strings.Contains(log.String(), "interceptor_test.go") {
			t.Errorf("the log lacks request ID or stack: %s", log.String())
		}
	}
	_, err := call(t.Context(), func(context.Context, connect.Spec, connect.ServerStream) error {
		var none []string
		return errors.New(strings.Join(none[:len(none)+1], ""))
	}, RequestID(methodTable(Method{}), time.Now), Recover(logger))
	if reasonOf(err) != warifuv1.Reason_REASON_INTERNAL {
		t.Errorf("error after a runtime panic = %v, want REASON_INTERNAL", err)
	}
}

func TestUnlistedProcedureIsNotServed(t *testing.T) {
	t.Parallel()
	served := false
	_, err := call(t.Context(), func(context.Context, connect.Spec, connect.ServerStream) error {
		served = true
		return nil
	}, RequestID(Methods{"/test.v1.Test/Other": {}}, time.Now))
	if served || connect.CodeOf(err) != connect.CodeUnimplemented {
		t.Errorf("served = %v, err = %v, want false and unimplemented", served, err)
	}
}

func TestRequestIDsAreUnique(t *testing.T) {
	t.Parallel()
	s, seen := newIDGenerator(), map[string]bool{}
	for range 1000 {
		id := s.next()
		if seen[id] || len(id) != 21 || !validRequestID(id) {
			t.Fatalf("request ID = %q, want a new, valid ID of 21 bytes", id)
		}
		seen[id] = true
	}
	if a, b := newIDGenerator().next(), newIDGenerator().next(); a == b {
		t.Errorf("two generators produced the same ID %s", a)
	}
}

func TestDeadlineCapsCallsAndSkipsExpiredOnes(t *testing.T) {
	t.Parallel()
	served := false
	handler := func(ctx context.Context, _ connect.Spec, _ connect.ServerStream) error {
		served = true
		if _, has := ctx.Deadline(); !has {
			t.Error("the handler's context has no deadline")
		}
		return nil
	}
	chain := []connect.ServerInterceptor{RequestID(methodTable(Method{}), time.Now), Deadline(time.Minute)}
	if _, err := call(t.Context(), handler, chain...); err != nil || !served {
		t.Errorf("served = %v, err = %v, want true and nil", served, err)
	}
	served = false
	past, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Second))
	defer cancel()
	if _, err := call(past, handler, chain...); served || reasonOf(err) != warifuv1.Reason_REASON_DEADLINE_EXCEEDED {
		t.Errorf("expired deadline: served = %v, err = %v, want false and DEADLINE_EXCEEDED", served, err)
	}
	canceled, cancelNow := context.WithCancel(t.Context())
	cancelNow()
	if _, err := call(canceled, handler, chain...); served || reasonOf(err) != warifuv1.Reason_REASON_CANCELED {
		t.Errorf("canceled call: served = %v, err = %v, want false and CANCELED", served, err)
	}
	long, cancelLong := context.WithTimeout(t.Context(), time.Hour)
	defer cancelLong()
	_, err := call(long, func(ctx context.Context, _ connect.Spec, _ connect.ServerStream) error {
		if end, _ := ctx.Deadline(); time.Until(end) > time.Minute {
			t.Errorf("the deadline is in %v, want at most the server's maximum of 1m", time.Until(end))
		}
		return nil
	}, chain...)
	if err != nil {
		t.Error(err)
	}
}

func TestOnlyInternalErrorsAreLoggedAtErrorLevel(t *testing.T) {
	t.Parallel()
	for number, name := range warifuv1.Reason_name {
		level := levelOf(warifuv1.Reason(number))
		if (level == slog.LevelError) != (name == "REASON_INTERNAL") {
			t.Errorf("%s is logged at %v, want ERROR for REASON_INTERNAL only", name, level)
		}
	}
}

// Every call passes through these interceptors.
func TestInterceptorsAllocateAtMostTenTimesPerCall(t *testing.T) {
	registry := prometheus.NewRegistry()
	m := methodTable(Method{Name: "Call", Scope: tenant.ScopeClaim})
	measured, err := NewMeter(registry, m, time.Now, false)
	if err != nil {
		t.Fatal(err)
	}
	text, key := tenant.NewKey("test")
	keys, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Keys: []tenant.Key{key}}})
	if err != nil {
		t.Fatal(err)
	}
	logger := slog.New(slog.DiscardHandler)
	s := connect.NewServer(RequestID(m, time.Now), Log(logger, time.Now, nil), measured.Intercept, Recover(logger),
		Authenticate(tenant.NewDirectory(keys), NewThrottle(0), nil), Limit(mustNewLimiter(t, 10)), Deadline(time.Minute))
	bare := connect.NewServer()
	for _, server := range []*connect.Server{s, bare} {
		server.Register(connect.Method{Spec: connect.Spec{Procedure: procedure}, Handler: okHandler})
	}
	ctx := t.Context()
	measure := func(server *connect.Server) float64 {
		return testing.AllocsPerRun(100, func() {
			info := &connect.CallInfo{}
			info.RequestHeader().Set("Authorization", "Bearer "+text)
			if err := server.Call(ctx, procedure, info, nil); err != nil {
				t.Fatal(err)
			}
		})
	}
	// The budget covers the Call, the request ID, its header map, entry and slice, and
	// a deadline with its timer.
	if added := measure(s) - measure(bare); added > 10 {
		t.Errorf("the interceptors allocate %v times per call, want at most 10", added)
	} else {
		t.Logf("the interceptors allocate %v times per call", added)
	}
}

func BenchmarkInterceptors(b *testing.B) {
	m := methodTable(Method{Name: "Call", Scope: tenant.ScopeClaim})
	measured, err := NewMeter(prometheus.NewRegistry(), m, time.Now, false)
	if err != nil {
		b.Fatal(err)
	}
	text, key := tenant.NewKey("test")
	keys, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Keys: []tenant.Key{key}}})
	if err != nil {
		b.Fatal(err)
	}
	logger := slog.New(slog.DiscardHandler)
	s := connect.NewServer(RequestID(m, time.Now), Log(logger, time.Now, nil), measured.Intercept, Recover(logger),
		Authenticate(tenant.NewDirectory(keys), NewThrottle(0), nil), Limit(mustNewLimiter(b, 1000)), Deadline(time.Minute))
	s.Register(connect.Method{Spec: connect.Spec{Procedure: procedure}, Handler: okHandler})
	b.ReportAllocs()
	for b.Loop() {
		info := &connect.CallInfo{}
		info.RequestHeader().Set("Authorization", "Bearer "+text)
		if err := s.Call(b.Context(), procedure, info, nil); err != nil {
			b.Fatal(err)
		}
	}
}
