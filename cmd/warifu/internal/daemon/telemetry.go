package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/tlsfiles"
	"github.com/warifu/warifu/storage/observe"
)

// telemetry is what this process tells about itself: metrics always, traces
// where OTEL_* variables ask for them.
type telemetry struct {
	registry *prometheus.Registry
	tracer   trace.TracerProvider // nil: nothing is traced
	flush    func(context.Context) error
	log      *slog.Logger
	tls      atomic.Pointer[tlsfiles.Reloader] // nil: there is no TLS, or not yet
}

// flushTimeout bounds how long an ending process waits for its last spans to be
// taken.
const flushTimeout = 5 * time.Second

// openTelemetry prepares metrics and traces, and has the store measured.
func (d *daemon) openTelemetry(ctx context.Context, store *stores.Store) (*telemetry, error) {
	t := &telemetry{registry: prometheus.NewRegistry(), log: d.log, flush: func(context.Context) error { return nil }}
	on, err := tracing(d.sys)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	cfg := observe.Config{Store: store.Store, Registry: t.registry, Clock: d.sys.Now}
	if on {
		provider, err := newTracer(ctx, d.sys.Build().Version)
		if err != nil {
			return nil, fmt.Errorf("trace: %w", err)
		}
		otel.SetErrorHandler(&exportFaults{log: d.log, now: d.sys.Now})
		t.tracer, t.flush, cfg.Tracer = provider, provider.Shutdown, provider
		d.log.Info("tracing is enabled")
	}
	measured, err := observe.New(cfg)
	if err != nil {
		return nil, errors.Join(err, t.flush(ctx))
	}
	store.Store = measured
	return t, nil
}

// close sends the last spans. That they are not taken is no fault of the server.
func (t *telemetry) close() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	if err := t.flush(ctx); err != nil {
		t.log.Warn("failed to export the last spans", "error", err)
	}
}

// tracing reports whether the variables of OpenTelemetry ask for traces. What
// they say of endpoint, headers, sampling and service name, its library reads by
// itself.
func tracing(sys *system.System) (bool, error) {
	exporter := sys.Env("OTEL_TRACES_EXPORTER")
	endpoint := sys.Env("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") + sys.Env("OTEL_EXPORTER_OTLP_ENDPOINT")
	switch {
	case strings.EqualFold(sys.Env("OTEL_SDK_DISABLED"), "true"), exporter == "none", exporter == "" && endpoint == "":
		return false, nil
	case exporter != "" && exporter != "otlp":
		return false, fmt.Errorf("OTEL_TRACES_EXPORTER: %q is not otlp or none", exporter)
	}
	protocol := sys.Env("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL")
	if protocol == "" {
		protocol = sys.Env("OTEL_EXPORTER_OTLP_PROTOCOL")
	}
	if protocol != "" && protocol != "http/protobuf" {
		return false, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL: %q is not supported; use http/protobuf", protocol)
	}
	return true, nil
}

// newTracer exports by OTLP over HTTP, in the background and in batches; what
// cannot be sent is dropped.
func newTracer(ctx context.Context, version string) (*sdktrace.TracerProvider, error) {
	exporter, err := otlptracehttp.New(ctx)
	if err != nil {
		return nil, fmt.Errorf("create the trace exporter: %w", err)
	}
	about, err := resource.New(ctx,
		resource.WithAttributes(attribute.String("service.name", "warifu"), attribute.String("service.version", version)),
		resource.WithTelemetrySDK(), resource.WithFromEnv()) // the environment goes before ours
	if err != nil {
		return nil, errors.Join(fmt.Errorf("describe the service: %w", err), exporter.Shutdown(ctx))
	}
	return sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(about)), nil
}

// exportFaults logs that spans are not taken, once a minute at most.
type exportFaults struct {
	log  *slog.Logger
	now  func() time.Time
	last atomic.Int64 // the minute of the last line
}

// Handle implements otel.ErrorHandler.
func (e *exportFaults) Handle(err error) {
	minute := e.now().Unix() / int64(time.Minute/time.Second)
	if e.last.Swap(minute) != minute {
		e.log.Warn("failed to export spans", "error", err)
	}
}
