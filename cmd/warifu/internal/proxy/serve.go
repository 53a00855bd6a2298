package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
	"github.com/warifu/warifu/sdk/go/shared/shutdown"
)

const (
	// healthPrefix keeps the health endpoints from shadowing the upstream service's paths.
	healthPrefix      = "/.warifu"
	readHeaderTimeout = 10 * time.Second
	// keepAliveTimeout exceeds the idle timeout of common load balancers, so that the proxy never
	// closes a connection that one of them is about to reuse.
	keepAliveTimeout = 11 * time.Minute
	// disconnectGrace is how long a shutdown that timed out still waits for running requests, after
	// it has disconnected their clients.
	disconnectGrace = 2 * time.Second
	// reportTime is how long before the end of --shutdown-timeout the proxy stops resending responses, so
	// that it can name the unstored ones before a supervisor with the same timeout kills it.
	reportTime = time.Second
)

var closeClientBy = hooks.Of(&warifu.Client{}).CloseBy

// serve runs until ctx ends or a signal arrives, and then drains.
func (o *options) serve(ctx context.Context, h *Handler, log *slog.Logger) error {
	ctx, stopSignals := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stopSignals()
	var draining atomic.Bool
	servers := serverGroup{log: log, failed: make(chan error, 2), storeBy: shutdown.NewDeadline()}
	defer servers.close()

	var adminAddress string
	if o.adminListen != "" {
		admin := healthHandler(&draining)
		admin.Handle("GET /metrics", promhttp.HandlerFor(h.metrics.registry, promhttp.HandlerOpts{}))
		server, err := servers.start(ctx, o.adminListen, admin)
		if err != nil {
			return fmt.Errorf("--admin-listen: %w", err)
		}
		adminAddress = server.Addr
	}
	health := http.StripPrefix(healthPrefix, healthHandler(&draining))
	server, err := servers.start(ctx, o.listen, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, healthPrefix+"/") {
			health.ServeHTTP(w, r)
			return
		}
		if r.ProtoMajor > 1 {
			refuseHTTP2(w, r)
			return
		}
		h.ServeHTTP(w, r)
	}))
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	log.InfoContext(ctx, "proxy listening", "address", server.Addr, "admin_address", adminAddress, "upstream", o.upstream)

	select {
	case err := <-servers.failed:
		return err
	case <-ctx.Done():
	}
	stopSignals() // a second signal ends the process at once
	ctx = context.WithoutCancel(ctx)
	draining.Store(true)
	log.InfoContext(ctx, "proxy draining")
	_ = backoff.Sleep(ctx, o.drainDelay) // ctx cannot be canceled
	ctx, cancel := context.WithTimeout(ctx, o.shutdownTimeout)
	defer cancel()
	// From then on, a request leaves an unstored response to the client's Close instead of waiting for Warifu.
	defer servers.storeBy.Set(max(o.shutdownTimeout-minCloseTimeout, o.shutdownTimeout/2))()
	end := time.Now().Add(o.shutdownTimeout - reportTime)
	defer func() {
		closeClientBy(h.config.Client, time.Now().Add(max(time.Until(end), minCloseTimeout-reportTime)), true)
	}()
	return h.Shutdown(ctx, server)
}

// Shutdown drains the server that serves h until ctx ends, and then disconnects its clients. It
// returns an error if requests with an idempotency key are still running.
func (h *Handler) Shutdown(ctx context.Context, server *http.Server) error {
	if server.Shutdown(ctx) == nil {
		return nil
	}
	_ = server.Close() // the listener is closed already
	for end := time.Now().Add(disconnectGrace); len(h.slots) > 0 && time.Now().Before(end); {
		_ = backoff.Sleep(context.WithoutCancel(ctx), disconnectGrace/100) // the context cannot be canceled
	}
	// h.slots counts the running requests that have an idempotency key. Cutting off other requests
	// is not an error: they may be event streams, which no timeout would be long enough for.
	if len(h.slots) > 0 {
		return fmt.Errorf("%d requests with a key were canceled, and their outcome is unknown; "+
			"find them with 'warifu claims list', and consider a longer --shutdown-timeout", len(h.slots))
	}
	return nil
}

func (h *Handler) warnOfSlowRequest() {
	if !h.warnedOfSlowRequest.Swap(true) {
		h.config.Logger.Warn("a request has run for longer than --shutdown-timeout, so a deploy would interrupt it", "shutdown_timeout", h.config.ShutdownTimeout.String(),
			"fix", "raise --shutdown-timeout above the slowest request, and the supervisor's stop timeout (terminationGracePeriodSeconds in Kubernetes) to 7 s more")
	}
}

// healthHandler serves health checks that ignore the state of Warifu and of the upstream service.
// Otherwise a load balancer would remove every proxy during a Warifu outage, which would also stop
// the requests that have no idempotency key.
func healthHandler(draining *atomic.Bool) *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok\n") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if draining.Load() {
			http.Error(w, "draining", http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "ok\n")
	})
	return mux
}

// serverGroup owns HTTP servers and their goroutines.
type serverGroup struct {
	log     *slog.Logger
	failed  chan error
	storeBy *shutdown.Deadline
	servers []*http.Server
	running sync.WaitGroup
}

func (g *serverGroup) start(ctx context.Context, address string, h http.Handler) (*http.Server, error) {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	server := &http.Server{
		Addr: listener.Addr().String(), Handler: h, ReadHeaderTimeout: readHeaderTimeout, IdleTimeout: keepAliveTimeout,
		ErrorLog:    slog.NewLogLogger(g.log.Handler(), slog.LevelWarn),
		BaseContext: func(net.Listener) context.Context { return shutdown.NewContext(context.Background(), g.storeBy) },
	}
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true) // only so that refuseHTTP2 can tell a gRPC client why it fails
	g.servers = append(g.servers, server)
	g.running.Go(func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			g.failed <- err
		}
	})
	return server, nil
}

func (g *serverGroup) close() {
	for _, server := range g.servers {
		_ = server.Close() // the listener may be closed already
	}
	g.running.Wait()
}
