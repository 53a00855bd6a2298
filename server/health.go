package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	connectv1 "connectrpc.com/connect"
	"connectrpc.com/grpchealth"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
)

// readyTimeout bounds the store call of a readiness check.
const readyTimeout = 2 * time.Second

// directoryAgeMax is the age of tenant.Directory, the cache of tenants and API keys, at which
// readiness fails. A stale cache accepts revoked keys, so other servers should get the traffic.
const directoryAgeMax = time.Minute

// readinessCheck is the result of one check. Its error is logged but never sent to clients.
type readinessCheck struct {
	name string
	err  error
}

// runChecks evaluates readiness. Liveness has no checks, because a restart fixes neither a full
// disk nor an unavailable store.
func (s *Server) runChecks(ctx context.Context) []readinessCheck {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	out := []readinessCheck{{name: "arbiter"}, {name: "draining"}, {name: "store", err: s.store.Ready(ctx)}}
	if s.syncer != nil {
		err := s.syncer.Ready()
		if age := s.syncer.Age(); err == nil && age > directoryAgeMax {
			err = fmt.Errorf("the tenant and key cache was last reloaded %v ago", age)
		}
		out = append(out, readinessCheck{name: "directory", err: err})
	}
	if !s.running() {
		out[0].err = errors.New("the arbiter is not running")
	}
	if s.draining.Load() {
		out[1].err = errors.New("the server is draining")
	}
	return out
}

// ready reports whether all checks pass, and records the first success for startupz. It logs only
// changes, so frequent probes do not flood the log.
func (s *Server) ready(ctx context.Context) (bool, []readinessCheck) {
	checks := s.runChecks(ctx)
	state, level, attrs := isReady, slog.LevelInfo, []slog.Attr(nil)
	for i := range checks {
		if checks[i].err != nil {
			state = notReady
			if s.started.Load() { // failures during startup are expected
				level = slog.LevelWarn
			}
			attrs = append(attrs, slog.String(checks[i].name, checks[i].err.Error()))
		}
	}
	if s.readiness.Swap(state) != state {
		s.logger.LogAttrs(ctx, level, "readiness changed", append(attrs, slog.Bool("ready", state == isReady))...)
	}
	if state == isReady {
		s.started.Store(true)
	}
	return state == isReady, checks
}

// Ready returns nil if the server can accept claims, and otherwise the failed checks.
func (s *Server) Ready(ctx context.Context) error {
	_, checks := s.ready(ctx)
	var errs []error
	for i := range checks {
		if checks[i].err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", checks[i].name, checks[i].err))
		}
	}
	return errors.Join(errs...)
}

// Values of Server.readiness, which is 0 before the first check.
const (
	isReady int32 = iota + 1
	notReady
)

func (s *Server) livez(w http.ResponseWriter, _ *http.Request) { writeHealth(w, true, "ok\n") }

// readyz reports whether the server can accept claims. ?verbose lists the checks.
func (s *Server) readyz(w http.ResponseWriter, r *http.Request) {
	ok, checks := s.ready(r.Context())
	s.writeChecks(w, r, ok, checks)
}

// startupz reports whether the server has ever been ready.
func (s *Server) startupz(w http.ResponseWriter, r *http.Request) {
	ok, checks := s.started.Load(), []readinessCheck(nil)
	if !ok {
		ok, checks = s.ready(r.Context())
	}
	s.writeChecks(w, r, ok, checks)
}

func (s *Server) writeChecks(w http.ResponseWriter, r *http.Request, ok bool, checks []readinessCheck) {
	var text strings.Builder
	if r.URL.Query().Has("verbose") {
		for i := range checks {
			if checks[i].err == nil {
				fmt.Fprintf(&text, "[+] %s ok\n", checks[i].name)
				continue
			}
			fmt.Fprintf(&text, "[-] %s failed: the reason is in the log\n", checks[i].name)
		}
		text.WriteString(s.clockLine())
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
	if ok, _ := h.server.ready(ctx); !ok {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
}
