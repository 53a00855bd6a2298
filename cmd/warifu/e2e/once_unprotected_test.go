package e2e

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// failOpen starts a proxy that acts as a server without its database until recovered is set: it
// answers a claim with UNPROTECTED, and fails every other call.
func failOpen(t *testing.T, server string, recovered *atomic.Bool) string {
	t.Helper()
	target, err := url.Parse(server)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if recovered.Load() {
			proxy.ServeHTTP(w, r)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body)
		if !strings.HasSuffix(r.URL.Path, "/BatchClaim") {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		answer := &warifuv1.ClaimResponse{Decision: warifuv1.Decision_DECISION_UNPROTECTED, Consumer: "c", EventId: "e", Accepted: new(false), ProtocolVersion: 1}
		body, err := proto.Marshal(&warifuv1.BatchClaimResponse{Results: []*warifuv1.BatchClaimResult{{Result: &warifuv1.BatchClaimResult_Claim{Claim: answer}}}})
		if err != nil {
			t.Error(err)
		}
		w.Header().Set("Content-Type", "application/proto")
		_, _ = w.Write(body)
	}))
	t.Cleanup(front.Close)
	return front.URL
}

func TestOnceReportsAnUnprotectedRunAfterTheOutage(t *testing.T) {
	t.Parallel()
	for name, otherRuns := range map[string]bool{"only run": false, "another attempt ran too": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, server := newTenantWorkDir(t)
			var recovered atomic.Bool
			p := f.startOnce([]string{"--url", failOpen(t, server.url, &recovered)}, "echo effect")
			p.awaitText(p.Stderr, resendNotice)
			if otherRuns {
				f.once("e", nil, "echo effect").Want(t, 0, "effect", "")
			}
			before := f.runs()
			recovered.Store(true)
			if code := p.wait(); code != 0 || strings.Contains(p.Stderr(), "RAN_TWICE") != otherRuns {
				t.Fatalf("exit code %d, want 0, and RAN_TWICE only after another run: %s", code, p.Stderr())
			}
			f.once("e", nil, "echo again").Want(t, 0, "effect", "")
			if f.runs() != before {
				t.Error("the redelivery ran the command")
			}
		})
	}
}

// Any code of warifu's own would ask for a redelivery, which would repeat the effect.
func TestOnceKeepsTheExitCodeOfAnUnreportedRun(t *testing.T) {
	t.Parallel()
	for timeout, c := range map[string]struct {
		script string
		code   int
	}{"0": {"true", 0}, "1ms": {"exit 3", 3}, "1h": {"true", 0}} {
		t.Run(timeout, func(t *testing.T) {
			t.Parallel()
			f, server := newTenantWorkDir(t)
			p := f.startOnce([]string{"--complete-timeout", timeout, "--url", failOpen(t, server.url, new(atomic.Bool))}, c.script)
			if timeout == "1h" {
				p.awaitText(p.Stderr, resendNotice)
				p.MustSignal(t, syscall.SIGTERM)
			}
			if code := p.wait(); code != c.code || !strings.Contains(p.Stderr(), "redelivery") || strings.Contains(p.Stderr(), "--journal") {
				t.Errorf("exit code %d, want %d and a warning about redeliveries: %s", code, c.code, p.Stderr())
			}
		})
	}
}
