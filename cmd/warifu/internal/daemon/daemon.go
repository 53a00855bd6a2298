// Package daemon implements `warifu serve` and `warifu dev`: it connects the
// store, the server and the background loops, and shuts them down in order.
package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/tlsfiles"
	"github.com/warifu/warifu/cmd/warifu/internal/workers"
	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// daemon is one server process from its first file to its last.
type daemon struct {
	sys    *system.System
	config *config.Config
	log    *slog.Logger
	// table is asked for once the store is open: whoever keeps a key in the data
	// folder is then, with an embedded store, the only process there.
	table func() (*tenant.Table, error)
	// prepare is told of what the store keeps beside claims, before anybody calls.
	prepare func(context.Context, registry.Registry) error
	// ready is told where the API listens, once it answers.
	ready func(address net.Addr) error
	// metricsBeside: without an address of their own, metrics are served on the API's
	// where that is loopback.
	metricsBeside bool
}

func newDaemon(sys *system.System, c *config.Config) (*daemon, error) {
	level, err := c.Level()
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	return &daemon{
		sys: sys, config: c, log: stores.Redacted(sys.Logger(c.LogFormat, level)),
		prepare: func(context.Context, registry.Registry) error { return nil },
	}, nil
}

// gcPercent is GOGC where the environment sets none. What a request allocates is
// gone with it; what stays is the store's memory, up to 256 MiB that hold no
// pointers, its filter and, without cgo, its block cache. Collecting
// half as often costs as much memory again and saves some of the CPU of a claim.
const gcPercent = 200

// run serves until the first SIGINT or SIGTERM and then ends in order: not
// ready, requests under way, loops, store. A second signal ends the process at
// once, which loses nothing that was acknowledged.
func (d *daemon) run(ctx context.Context) error {
	stop, forget := stopSignals(ctx, d.log)
	defer forget()

	public, err := listen(ctx, d.config.Listen)
	if err != nil {
		return err
	}
	defer closeQuietly(public)
	if d.sys.Env("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	if limit := d.config.MemoryLimit; limit > 0 && !d.config.Target().IsSQL() && d.sys.Env("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(stores.SoftLimit(limit))
	}
	store, err := stores.Open(stop, d.sys, d.config, d.log)
	if err != nil {
		return err
	}
	err = d.serve(stop, public, store)
	if closeErr := store.Close(); closeErr != nil {
		err = errors.Join(err, fmt.Errorf("close the store: %w", closeErr))
	}
	return err
}

// Serve runs a server on the caller's listener and store until ctx is done, and then
// drains it. It handles no signals, so that one process can run several servers.
func Serve(ctx context.Context, sys *system.System, c *config.Config, public net.Listener, store *stores.Store) error {
	d, err := newDaemon(sys, c)
	if err != nil {
		return err
	}
	d.table = func() (*tenant.Table, error) { return config.TenantTable(c.Tenants) }
	d.ready = func(net.Addr) error { return nil }
	return d.serve(ctx, public, store)
}

// serve runs everything above an open store and returns when all of it ended.
func (d *daemon) serve(stop context.Context, public net.Listener, store *stores.Store) error {
	table, err := d.table()
	if err != nil {
		return err
	}
	pageTokens, err := d.config.PageTokenKey()
	if err != nil {
		return err
	}
	if err := d.prepare(stop, store.Registry); err != nil {
		return err
	}
	hashKey, err := d.config.EventHashKey()
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	signOn, err := d.config.ReadSignOn()
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	t, err := d.openTelemetry(stop, store)
	if err != nil {
		return err
	}
	defer t.close()
	p, err := d.openPlatform(store, table)
	if err != nil {
		return err
	}
	known, err := p.syncer.First(stop)
	if err == nil {
		err = d.checkSeal(stop, &known, p.ring)
	}
	if err != nil {
		return errors.Join(err, p.close())
	}
	if err := t.watch(store, p); err != nil {
		return errors.Join(err, p.close())
	}
	srv, err := server.New(server.Config{
		Store: p.store, StoreTime: store.Time, Arbiter: store.Arbiter, Directory: p.directory, Platform: p.admin, Logger: d.log,
		Quotas: p.quotas, QuotaDefaults: d.config.Quotas(), Journal: p.journal, Synced: p.syncer,
		Registry: t.registry, Tracer: t.tracer, Clock: d.sys.Now, Version: d.sys.Build().Version, PageTokenKey: pageTokens, EventHashKey: hashKey,
		Console: d.config.Console, Docs: d.config.Docs, Streams: true, PublicPath: d.config.PublicPath, SignOn: signOn,
	})
	if err != nil {
		return errors.Join(fmt.Errorf("build the server: %w", err), p.close())
	}
	// What is above ends first: listeners, then the server's loop, which answers
	// what it has accepted, then the store's.
	ended := make(chan error, workers.EndedBuffer)
	engine, loop, doors := workers.New(ended), workers.New(ended), workers.New(ended)
	engine.Start("store", store.Run)
	loop.Start("server", srv.Run)
	p.start(loop)
	public, err = d.secure(public, t)
	if err != nil {
		return errors.Join(err, loop.Stop(), engine.Stop(), p.close())
	}
	api := server.NewHTTPServer(d.handler(srv, public.Addr()))
	doors.Start("listener", func(context.Context) error { return api.Serve(public) })
	metrics, err := d.openMetrics(stop, srv, doors)
	if err == nil {
		d.awaitReady(stop, srv)
		err = d.ready(public.Addr())
	}
	if err == nil {
		err = d.wait(stop, ended)
	}
	srv.Drain()
	if err == nil {
		d.keepServing(ended)
	}
	// Calls that wait for somebody else's attempt are answered as things stand.
	longPolls := time.AfterFunc(LongPollGrace, loop.Cancel)
	defer longPolls.Stop()
	err = errors.Join(err, d.shutdown(api, metrics))
	return errors.Join(err, doors.Stop(), loop.Stop(), p.close(), engine.Stop())
}

// secure puts TLS in front of a listener, where it is configured.
func (d *daemon) secure(l net.Listener, t *telemetry) (net.Listener, error) {
	if d.config.TLSCert == "" {
		return l, nil
	}
	r, err := tlsfiles.NewReloader(tlsfiles.Server{Cert: d.config.TLSCert, Key: d.config.TLSKey, ClientCA: d.config.TLSClientCA}, d.sys.Now, d.log)
	if err != nil {
		return nil, err
	}
	t.tls.Store(r)
	return tls.NewListener(l, r.Config()), nil
}

// LongPollGrace is how long in-flight long polls may continue during shutdown.
const LongPollGrace = time.Second

// How long a start waits to be ready, and how often it looks.
const (
	readyWait  = 10 * time.Second
	readyPause = 5 * time.Millisecond
)

// awaitReady returns when claims are answered, so that what is printed next is
// true. A server that stays unready, for want of disk space for one, is left
// running: it may recover, and completions are still taken.
func (d *daemon) awaitReady(ctx context.Context, srv *server.Server) {
	ctx, cancel := context.WithTimeout(ctx, readyWait)
	defer cancel()
	for srv.Ready(ctx) != nil {
		if backoff.Sleep(ctx, readyPause) != nil {
			d.log.Warn("not ready yet", "checks", srv.Ready(context.WithoutCancel(ctx)))
			return
		}
	}
}

// handler is what the API's listener serves: the API, and metrics where they are
// wanted there. A network sees none of them.
func (d *daemon) handler(srv *server.Server, public net.Addr) http.Handler {
	calls := srv.Handler()
	if !d.metricsBeside || d.config.MetricsListen != "" || !isLoopback(public) {
		return calls
	}
	metrics := srv.MetricsHandler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/metrics" {
			metrics.ServeHTTP(w, r)
			return
		}
		calls.ServeHTTP(w, r)
	})
}

// openMetrics serves /metrics on a listener of its own; nil when it is off.
func (d *daemon) openMetrics(ctx context.Context, srv *server.Server, doors *workers.Group) (*http.Server, error) {
	if d.config.MetricsListen == "" {
		return nil, nil
	}
	listener, err := listen(ctx, d.config.MetricsListen)
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("/metrics", srv.MetricsHandler())
	if isLoopback(listener.Addr()) { // profiles show memory: never to a network
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	h := &http.Server{Handler: mux, ReadHeaderTimeout: metricsHeaderTimeout}
	doors.Start("metrics listener", func(context.Context) error { return h.Serve(listener) })
	d.log.Info("metrics", "listen", listener.Addr().String())
	return h, nil
}

const metricsHeaderTimeout = 5 * time.Second

// wait returns nil when the process was asked to stop, and what went wrong
// when a part of it ended by itself.
func (d *daemon) wait(stop context.Context, ended <-chan error) error {
	select {
	case <-stop.Done():
		d.log.Info("stopping", "cause", context.Cause(stop).Error())
		return nil
	case err := <-ended:
		return err
	}
}

// keepServing gives whoever looks at /readyz the time to send requests
// elsewhere, while requests that still come are answered.
func (d *daemon) keepServing(ended <-chan error) {
	timer := time.NewTimer(d.config.DrainDelay)
	defer timer.Stop()
	select {
	case <-timer.C:
	case err := <-ended:
		d.log.Error("server stopped while draining", "error", err)
	}
}

// shutdown lets requests under way finish. Those that take longer are cut off:
// their clients resend with the same attempt ID.
func (d *daemon) shutdown(servers ...*http.Server) error {
	ctx, cancel := context.WithTimeout(context.Background(), d.config.ShutdownTimeout)
	defer cancel()
	var faults []error
	for _, s := range servers {
		if s == nil {
			continue
		}
		err := s.Shutdown(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			d.log.Warn("shutdown timed out; closed requests in flight", "after", d.config.ShutdownTimeout)
			err = s.Close()
		}
		if err != nil {
			faults = append(faults, fmt.Errorf("shut down: %w", err))
		}
	}
	return errors.Join(faults...)
}

// stopSignals returns a context that ends with the first signal. The second
// one ends the process.
func stopSignals(ctx context.Context, log *slog.Logger) (context.Context, func()) {
	stop, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if sig, ok := <-signals; ok {
			cancel(fmt.Errorf("signal %s", sig))
		}
		if sig, ok := <-signals; ok {
			log.Warn("stopping immediately", "signal", sig.String())
			os.Exit(exit.Signalled + int(sig.(syscall.Signal)))
		}
	}()
	return stop, func() {
		signal.Stop(signals)
		close(signals)
		<-done
		cancel(nil)
	}
}

// listen says what to do when an address cannot be had.
func listen(ctx context.Context, address string) (net.Listener, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s is in use, perhaps by another warifu; choose another address with --listen: %w", address, err)
	}
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w", address, err)
	}
	return l, nil
}

func isLoopback(a net.Addr) bool {
	tcp, ok := a.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

// closeQuietly closes a listener that Serve has usually closed before.
func closeQuietly(l net.Listener) { _ = l.Close() }

// warnOfOpenData tells that others can look into a folder that was there before.
// New ones are made for their owner alone.
func warnOfOpenData(log *slog.Logger, dir string) {
	info, err := os.Stat(dir)
	if err != nil || info.Mode().Perm()&0o077 == 0 {
		return // whoever opens it says what is wrong with it
	}
	log.Warn("other users can read the data directory, which holds keys and results; restrict its permissions", "data", dir,
		"mode", fmt.Sprintf("%04o", info.Mode().Perm()), "run", "chmod 700 "+output.ShellWord(system.Absolute(dir)))
}

// warnOfShortGrace: what is left of a key after its expiry is what answers packets
// that are late.
func warnOfShortGrace(log *slog.Logger, c *config.Config) {
	if c.SweepGrace < claim.SweepGrace {
		log.Warn("sweep_grace is too short to cover delayed requests; use this value only for demos", "sweep_grace", c.SweepGrace, "safe", claim.SweepGrace)
	}
}
