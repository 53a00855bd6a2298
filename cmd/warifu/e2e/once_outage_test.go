package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// `warifu once` claims an event, runs a command and stores its outcome. exit.OnceLater means that the
// caller should try again later.

// resendNotice is part of the message that `warifu once` prints before it waits for the server.
const resendNotice = "(--complete-timeout)"

// loseResponses starts a proxy that delivers requests to the server, but drops their responses until
// recovered is set. It counts the dropped responses in lost. Until then it also drops requests that
// abandon an attempt (Reconcile, which gives up a grant whose response was lost), so that its lease can expire.
func loseResponses(t *testing.T, server string, recovered *atomic.Bool, lost *atomic.Int64) string {
	t.Helper()
	target, err := url.Parse(server)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !recovered.Load() {
			if !strings.HasSuffix(r.URL.Path, "Reconcile") {
				proxy.ServeHTTP(httptest.NewRecorder(), r)
			}
			lost.Add(1)
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	return front.URL
}

// newHoldWorkDir starts a server whose consumer "c" puts an event in doubt when its lease expires.
// No other attempt is then granted, so a lost grant would block the event.
func newHoldWorkDir(t *testing.T) (*workDir, string) {
	t.Helper()
	f, server := newDevWorkDir(t)
	f.warifu("consumers", "put", "c", "--on-lease-loss", "HOLD", "--reason", "test", "--yes").Want(t, 0, "HOLD", "")
	return f, server.url
}

func (f *workDir) claimOnlyKeyFile() string {
	f.t.Helper()
	var key struct{ Secret string }
	f.warifu("keys", "create", "--scope", "claim", "--reason", "test", "-o", "json").Decode(f.t, &key)
	return f.write("claim.key", key.Secret)
}

func (f *workDir) awaitInDoubt() {
	f.t.Helper()
	poll.Eventually(f.t, "the event is in doubt", func() bool {
		return strings.Contains(f.warifu("claims", "get", "c", "e").Stdout, "IN_DOUBT")
	})
}

func TestOnceRunsTheCommandAfterLostClaimResponses(t *testing.T) {
	t.Parallel()
	for name, lease := range map[string]string{"within the lease": "10m", "after the lease": "5s"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, server := newHoldWorkDir(t)
			var recovered atomic.Bool
			p := f.startOnce([]string{"--lease", lease, "--api-key-file", f.claimOnlyKeyFile(), "--url", loseResponses(t, server, &recovered, new(atomic.Int64))}, "echo effect")
			p.awaitText(p.Stderr, resendNotice)
			if name == "after the lease" {
				f.awaitInDoubt()
			}
			recovered.Store(true)
			if code := p.wait(); code != 0 || p.Stdout() != "effect\n" {
				t.Errorf("exit code %d, output %q; want 0 and one run: %s", code, p.Stdout(), p.Stderr())
			}
		})
	}
}

func TestOnceUsesOnlyOneMoreAttemptAfterALongOutage(t *testing.T) {
	t.Parallel()
	f, server := newTenantWorkDir(t)
	var recovered atomic.Bool
	var lost atomic.Int64
	p := f.startOnce([]string{"--lease", "8s", "--url", loseResponses(t, server.url, &recovered, &lost)}, "echo attempt $WARIFU_ATTEMPT")
	p.awaitText(p.Stderr, resendNotice)
	expired := time.Now().Add(8 * time.Second)
	poll.Eventually(t, "the lease expires", func() bool { return time.Now().After(expired) })
	before := lost.Load()
	poll.Eventually(t, "another call is lost", func() bool { return lost.Load() > before })
	recovered.Store(true)
	if code := p.wait(); code != 0 || p.Stdout() != "attempt 2\n" {
		t.Errorf("exit code %d, output %q; want 0 and attempt 2, one more than the expired grant: %s", code, p.Stdout(), p.Stderr())
	}
}

func TestOnceStopsRetryingAClaimOnTimeoutOrSignal(t *testing.T) {
	t.Parallel()
	for timeout, want := range map[string]int{"1ms": exit.OnceLater, "1h": exit.Signalled + int(syscall.SIGTERM)} {
		t.Run(timeout, func(t *testing.T) {
			t.Parallel()
			f, server := newTenantWorkDir(t)
			proxy := loseResponses(t, server.url, new(atomic.Bool), new(atomic.Int64))
			p := f.startOnce([]string{"--complete-timeout", timeout, "--url", proxy}, "echo effect")
			p.awaitText(p.Stderr, resendNotice)
			if want != exit.OnceLater {
				p.MustSignal(t, syscall.SIGTERM)
			}
			if code := p.wait(); code != want || p.Stdout() != "" || !strings.Contains(p.Stderr(), "may have been granted") {
				t.Errorf("exit code %d, want %d; output %q: %s", code, want, p.Stdout(), p.Stderr())
			}
		})
	}
}

func TestOnceReleasesALostGrantBeforeItExits(t *testing.T) {
	t.Parallel()
	f, server := newHoldWorkDir(t)
	var recovered atomic.Bool
	p := f.startOnce([]string{"--lease", "10m", "--complete-timeout", "0", "--url", loseResponses(t, server, &recovered, new(atomic.Int64))}, "echo effect")
	p.awaitText(p.Stderr, "may have been granted")
	recovered.Store(true)
	if code := p.wait(); code != exit.OnceLater {
		t.Fatalf("exit code %d, want exit.OnceLater: %s", code, p.Stderr())
	}
	// The lease lasts 10 minutes, so this run is granted only if the first released it.
	f.once("e", nil, "echo effect").Want(t, 0, "effect", "")
}

func TestOnceResendsAReleaseAfterAnOutage(t *testing.T) {
	t.Parallel()
	f, server := newHoldWorkDir(t)
	var recovered atomic.Bool
	proxy := startRewritingProxy(t, server, func(r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "Release") && !recovered.Load() {
			panic(http.ErrAbortHandler)
		}
	})
	p := f.startOnce([]string{"--lease", "5s", "--url", proxy}, "exit 75")
	p.awaitText(p.Stderr, resendNotice)
	f.awaitInDoubt()
	recovered.Store(true)
	if code := p.wait(); code != exit.OnceLater || strings.Contains(p.Stderr(), "releasing the claim failed") {
		t.Fatalf("exit code %d, want exit.OnceLater and a successful release: %s", code, p.Stderr())
	}
	f.once("e", nil, "echo effect").Want(t, 0, "effect", "")
}
