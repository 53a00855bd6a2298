package daemon

import (
	"cmp"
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

// telemetry holds the metrics registry, and a tracer if OTEL_* variables enable one.
type telemetry struct {
	registry *prometheus.Registry
	tracer   trace.TracerProvider // nil if tracing is off
	flush    func(context.Context) error
	log      *slog.Logger
	tls      atomic.Pointer[tlsfiles.Reloader] // nil until TLS is set up
}

// flushTimeout limits the export of the remaining spans at shutdown.
const flushTimeout = 5 * time.Second

// openTelemetry sets up metrics and tracing, and instruments store.Store in place.
func (d *daemon) openTelemetry(ctx context.Context, store *stores.Store) (*telemetry, error) {
	t := &telemetry{registry: prometheus.NewRegistry(), log: d.log, flush: func(context.Context) error { return nil }}
	on, err := tracingEnabled(d.sys)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	cfg := observe.Config{Store: store.Store, Registry: t.registry, Clock: d.sys.Now}
	if on {
		provider, err := newTracer(ctx, d.sys.Build().Version)
		if err != nil {
			return nil, fmt.Errorf("trace: %w", err)
		}
		otel.SetErrorHandler(&exportErrorLogger{log: d.log, now: d.sys.Now})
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

func (t *telemetry) close() {
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	if err := t.flush(ctx); err != nil {
		t.log.Warn("failed to export the last spans", "error", err)
	}
}

// tracingEnabled reports whether the OTEL_* variables enable tracing. The OpenTelemetry SDK reads
// the endpoint, headers, sampler and service name itself.
func tracingEnabled(sys *system.System) (bool, error) {
	exporter := sys.Env("OTEL_TRACES_EXPORTER")
	endpoint := sys.Env("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") + sys.Env("OTEL_EXPORTER_OTLP_ENDPOINT")
	switch {
	case strings.EqualFold(sys.Env("OTEL_SDK_DISABLED"), "true"), exporter == "none", exporter == "" && endpoint == "":
		return false, nil
	case exporter != "" && exporter != "otlp":
		return false, fmt.Errorf("OTEL_TRACES_EXPORTER: %q is not otlp or none", exporter)
	}
	protocol := cmp.Or(sys.Env("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"), sys.Env("OTEL_EXPORTER_OTLP_PROTOCOL"))
	if protocol != "" && protocol != "http/protobuf" {
		return false, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL: %q is not supported; use http/protobuf", protocol)
	}
	return true, nil
}

// newTracer returns a provider that exports batches of spans over OTLP/HTTP in the background, and
// drops failed batches.
func newTracer(ctx context.Context, version string) (*sdktrace.TracerProvider, error) {
	exporter, err := otlptracehttp.New(ctx)
	if err != nil {
		return nil, fmt.Errorf("create the trace exporter: %w", err)
	}
	res, err := resource.New(ctx,
		resource.WithAttributes(attribute.String("service.name", "warifu"), attribute.String("service.version", version)),
		resource.WithTelemetrySDK(), resource.WithFromEnv()) // last, so that the environment takes precedence
	if err != nil {
		return nil, errors.Join(fmt.Errorf("describe the service: %w", err), exporter.Shutdown(ctx))
	}
	return sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(res)), nil
}

// exportErrorLogger logs span export errors, at most once a minute.
type exportErrorLogger struct {
	log              *slog.Logger
	now              func() time.Time
	lastLoggedMinute atomic.Int64 // minutes since the Unix epoch
}

// Handle implements otel.ErrorHandler.
func (e *exportErrorLogger) Handle(err error) {
	minute := e.now().Unix() / int64(time.Minute/time.Second)
	if e.lastLoggedMinute.Swap(minute) != minute {
		e.log.Warn("failed to export spans", "error", err)
	}
}
