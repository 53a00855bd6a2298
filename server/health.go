package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	connectv1 "connectrpc.com/connect"
	"connectrpc.com/grpchealth"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/presence"
	"github.com/warifu/warifu/storage"
)

// readyTimeout bounds the store call of a readiness check.
const readyTimeout = 2 * time.Second

// directoryAgeMax is the age at which the cache of tenants and API keys fails its check. A stale
// cache accepts revoked keys.
const directoryAgeMax = time.Minute

// readinessCheck is the result of one check. Its error is logged but never sent to clients.
type readinessCheck struct {
	name     string
	err      error
	advisory bool // the server is ready even if the check fails
}

func (c readinessCheck) blocks() bool { return c.err != nil && !c.advisory }

// mark is the symbol of a failed check in /readyz?verbose.
func (c readinessCheck) mark() string {
	if c.advisory {
		return "!"
	}
	return "-"
}

// probe holds the options of a health request.
type probe struct {
	strict  bool // no check is advisory
	verbose bool // run and list every check
}

func probeOf(r *http.Request) probe {
	query := r.URL.Query()
	return probe{strict: query.Has("strict"), verbose: query.Has("verbose")}
}

// ready runs the checks that a probe needs.
//
// After startup, the store's health does not affect readiness. All servers share the store, so a
// load balancer would remove them all, and none would be left to fail open. The plain probe does
// not even call the store, because a slow response would time the probe out.
func (s *Server) ready(ctx context.Context, p probe) (bool, []readinessCheck) {
	checks := s.processChecks()
	s.logChange(ctx, "process", &s.readiness, checks)
	if started := s.started.Load(); !started || p.strict || p.verbose {
		store := s.storeChecks(ctx)
		s.logChange(ctx, "store", &s.storeHealth, store)
		for _, c := range store {
			// A server that starts with a full disk must still get completions and duplicates.
			c.advisory = !p.strict && (started || errors.Is(c.err, storage.ErrFull))
			checks = append(checks, c)
		}
	}
	ok := !slices.ContainsFunc(checks, readinessCheck.blocks)
	if ok {
		s.started.Store(true)
	}
	return ok, checks
}

// readyForScrape returns the result of /readyz. Its timeout is short, because a scrape also waits for
// the store's statistics.
func (s *Server) readyForScrape() bool {
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout/4)
	defer cancel()
	ok, _ := s.ready(ctx, probe{})
	return ok
}

func (s *Server) processChecks() []readinessCheck {
	checks := []readinessCheck{{name: "arbiter"}, {name: "draining"}}
	if !s.running() {
		checks[0].err = errors.New("the arbiter is not running")
	}
	if s.draining.Load() {
		checks[1].err = errors.New("the server is draining")
	}
	return checks
}

// storeChecks checks the store, and the cache of tenants and API keys that is loaded from it.
func (s *Server) storeChecks(ctx context.Context) []readinessCheck {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	checks := []readinessCheck{{name: "store", err: s.store.Ready(ctx)}}
	if s.syncer == nil {
		return checks
	}
	err := s.syncer.Ready()
	if age := s.syncer.Age(); err == nil && age > directoryAgeMax {
		err = fmt.Errorf("the tenant and key cache was last reloaded %s ago", window.Text(age))
	}
	return append(checks, readinessCheck{name: "directory", err: err})
}

// Values of Server.readiness and Server.storeHealth, which are 0 before the first check.
const (
	isReady int32 = iota + 1
	notReady
)

// logChange logs the result of a group of checks only if it has changed, so that frequent probes
// do not flood the log.
func (s *Server) logChange(ctx context.Context, group string, previous *atomic.Int32, checks []readinessCheck) {
	state, level, attrs := isReady, slog.LevelInfo, []slog.Attr(nil)
	for _, c := range checks {
		if c.err != nil {
			state = notReady
			if s.started.Load() { // failures during startup are expected
				level = slog.LevelWarn
			}
			attrs = append(attrs, slog.String(c.name, c.err.Error()))
		}
	}
	if previous.Swap(state) != state {
		s.logger.LogAttrs(ctx, level, "readiness changed", append(attrs, slog.String("checks", group), slog.Bool("ready", state == isReady))...)
	}
}

// Ready returns nil if the server can accept claims, and otherwise the failed checks. Like
// /readyz?strict, it fails if the store is unavailable or full.
func (s *Server) Ready(ctx context.Context) error {
	_, checks := s.ready(ctx, probe{strict: true})
	var errs []error
	for i := range checks {
		if checks[i].err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", checks[i].name, checks[i].err))
		}
	}
	return errors.Join(errs...)
}

// livez has no checks, because a restart fixes neither a full disk nor an unavailable store.
func (s *Server) livez(w http.ResponseWriter, _ *http.Request) { writeHealth(w, true, "ok\n") }

// readyz reports whether a load balancer should send requests to this server.
func (s *Server) readyz(w http.ResponseWriter, r *http.Request) {
	p := probeOf(r)
	ok, checks := s.ready(r.Context(), p)
	s.writeChecks(r.Context(), w, p, ok, checks)
}

// startupz reports whether the server has ever been ready.
func (s *Server) startupz(w http.ResponseWriter, r *http.Request) {
	p, ok, checks := probeOf(r), s.started.Load(), []readinessCheck(nil)
	if !ok {
		ok, checks = s.ready(r.Context(), p)
	}
	s.writeChecks(r.Context(), w, p, ok, checks)
}

func (s *Server) writeChecks(ctx context.Context, w http.ResponseWriter, p probe, ok bool, checks []readinessCheck) {
	var text strings.Builder
	if p.verbose {
		for _, c := range checks {
			switch {
			case c.err == nil:
				fmt.Fprintf(&text, "[+] %s ok\n", c.name)
			case errors.Is(c.err, storage.ErrFull): // clients learn this from STORE_FULL anyway
				fmt.Fprintf(&text, "[%s] %s failed: the disk is full, so new claims are rejected; free up or add disk space\n", c.mark(), c.name)
			default:
				fmt.Fprintf(&text, "[%s] %s failed: the reason is in the log\n", c.mark(), c.name)
			}
		}
		text.WriteString(s.clockLine())
		text.WriteString(s.journalLine(ctx, checks))
	}
	if ok {
		text.WriteString("ok\n")
	} else {
		text.WriteString("not ready\n")
	}
	writeHealth(w, ok, text.String())
}

// clockLine returns the line of /readyz?verbose that reports a jump of the store's clock, for
// `warifu doctor` to read. A jump does not fail readiness: load balancers would drop the server, so
// clients would fail open and operators could not reach it to repair the clock.
func (s *Server) clockLine() string {
	if s.storeTime == nil {
		return ""
	}
	switch at := s.storeTime.LastTime(); {
	case at.Offset < 0:
		return "[!] clock behind\n"
	case at.Offset > 0:
		return "[!] clock ahead\n"
	}
	return ""
}

// journalLine returns the line of /readyz?verbose that tells `warifu doctor` of FAIL_OPEN consumers
// that some server cannot serve in an outage.
func (s *Server) journalLine(ctx context.Context, checks []readinessCheck) string {
	// After a failed check, another wait for the store would only delay the response.
	failed := slices.ContainsFunc(checks, func(c readinessCheck) bool { return c.err != nil })
	if s.registry == nil || failed || !s.directory.Table().FailsOpen() {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if missing, _ := presence.JournalMissing(ctx, s.registry); missing { // the store has its own check
		return "[!] journal missing\n"
	}
	return ""
}

func writeHealth(w http.ResponseWriter, ok bool, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if !ok {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = w.Write([]byte(text)) // fails only if the client has disconnected
}

// healthServices lists the names that gRPC health checks accept. "" means the whole server.
var healthServices = map[string]bool{
	"": true, warifuv1connect.ClaimServiceName: true, warifuv1connect.ClaimAdminServiceName: true,
	warifuv1connect.TenantAdminServiceName: true, warifuv1connect.PlatformAdminServiceName: true,
}

// grpcHealth reports readiness through the gRPC health protocol.
type grpcHealth struct{ server *Server }

// Check implements grpchealth.Checker.
func (h grpcHealth) Check(ctx context.Context, r *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if !healthServices[r.Service] {
		return nil, connectv1.NewError(connectv1.CodeNotFound, errors.New("unknown service"))
	}
	if ok, _ := h.server.ready(ctx, probe{}); !ok {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
}
