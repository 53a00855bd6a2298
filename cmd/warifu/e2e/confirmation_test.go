package e2e

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

func TestRetryAllReleasesOnlyTheClaimsThatItCounted(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	f.warifu("consumers", "put", "pay", "--on-lease-loss", "HOLD", "--reason", "r").Want(t, exit.OK, "", "")
	inDoubt := func() string { return f.warifu("claims", "list", "--consumer", "pay", "--state", "IN_DOUBT").Stdout }
	leaveInDoubt := func(event string) {
		m := claimRequest("pay", event, 1)
		m["lease"] = "1s"
		server.call("Claim", m)
		poll.Eventually(t, event+" in doubt", func() bool { return strings.Contains(inDoubt(), event) })
	}
	leaveInDoubt("counted")

	// The proxy holds back the request after the count, as a person at the prompt would.
	target, err := url.Parse(server.url)
	if err != nil {
		t.Fatal(err)
	}
	var requests atomic.Int32
	counted, confirmed := make(chan struct{}), make(chan struct{})
	forward := httputil.NewSingleHostReverseProxy(target)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/ResolveClaims") && requests.Add(1) == 2 {
			close(counted)
			select {
			case <-confirmed:
			case <-t.Context().Done():
			}
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		got := f.warifu("claims", "retry-all", "pay", "--states", "IN_DOUBT", "--reason", "r", "--yes", "--url", proxy.URL, "--timeout", "5m")
		if got.Code != exit.OK {
			t.Errorf("retry-all = %+v, want success", got)
		}
	}()
	select {
	case <-counted:
	case <-ended:
	}
	leaveInDoubt("later")
	close(confirmed)
	<-ended
	if left := inDoubt(); strings.Contains(left, "counted") || !strings.Contains(left, "later") {
		t.Errorf("in doubt:\n%s\nwant only the claim that was not counted", left)
	}
}

func TestApplyAsksBeforeAnOmittedSettingWeakensAnything(t *testing.T) {
	t.Parallel()
	// The webhook gets no message, because no claim is in doubt.
	receiver := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(receiver.Close)
	s := &applyFixture{workDir: newWorkDir(t)}
	server := s.startDev("--tenant-webhook-allow-hosts", receiver.Listener.Addr().String())
	s.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
	file := `tenants: [{name: shop, strict: true,
  consumers: [{name: pay, attempts_max: 3, lease_default: 5m}],
  keys: [{name: workers, scopes: [claim], consumer_prefix: pay, expires: 2999-01-01}],
  groups: [{name: oncall, scopes: [read]}],
  webhook: {url: "` + receiver.URL + `/a", omit_event_ids: true}}]`
	keys := []string{"--keys", s.path("keys")}
	s.apply(file, keys...).Want(t, exit.OK, "applied 5 changes", "")

	for old, edited := range map[string]string{
		", strict: true": "", ", attempts_max: 3": "", ", lease_default: 5m": "", ", consumer_prefix: pay": "", ", expires: 2999-01-01": "",
		", omit_event_ids: true": "", "/a": "/b", "[claim]": "[claim, read]", "[read]": "[read, resolve]",
	} {
		if got := s.apply(strings.Replace(file, old, edited, 1), keys...); got.Code != exit.Declined {
			t.Errorf("with %q as %q: %+v, want a request for confirmation", old, edited, got)
		}
	}
	for _, line := range []string{
		"tenants update shop --strict=false",
		"consumers put pay --tenant shop --lease-default 5m",
		"groups bind oncall --tenant shop --scope read,resolve",
		"webhook set " + receiver.URL + "/a --tenant shop --omit-event-ids=false",
	} {
		if got := s.warifu(append(strings.Fields(line), "--reason", "r")...); got.Code != exit.Declined {
			t.Errorf("%s: %+v, want a request for confirmation", line, got)
		}
	}
	s.apply(file).Want(t, exit.OK, "no change", "")
	s.apply(strings.Replace(file, "attempts_max: 3", "attempts_max: 2", 1)).Want(t, exit.OK, "applied 1 change", "")
}

func TestFirstPolicyNeedsConfirmationIfItWeakensARunningConsumer(t *testing.T) {
	t.Parallel()
	s := &applyFixture{workDir: newWorkDir(t)}
	server := s.startDev()
	s.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
	s.warifu("once", "--api-key-file", s.path(teamKeyFile), "--consumer", "running", "--event-id", "e", "--", "true").Want(t, exit.OK, "", "")

	put := func(name, window string) int {
		return s.warifu("consumers", "put", name, "--tenant", "dev", "--redelivery-window", window, "--reason", "r").Code
	}
	applied := s.apply("consumers: [{name: running, redelivery_window: 1h}]", "--tenant", "dev").Code
	got := []int{applied, put("running", "1h"), put("unused", "1h"), put("running", "72h")}
	if want := []int{exit.Declined, exit.Declined, exit.OK, exit.OK}; !slices.Equal(got, want) {
		t.Errorf("exit codes = %v, want %v", got, want)
	}
}

func TestCommandsCreateOrRemoveNoPlatformKeyByAccident(t *testing.T) {
	t.Parallel()
	s := &applyFixture{workDir: newWorkDir(t)}
	s.setenv("WARIFU_URL="+s.startDev().url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
	s.warifu("keys", "create", "--scope", "read,resolve", "--reason", "r").Want(t, exit.Usage, "", "--all-tenants")
	s.apply("keys: [{name: support, scopes: [read]}]", "--keys", s.path("keys")).Want(t, exit.Usage, "", "tenant")
	s.apply("groups: [{name: support, scopes: [read]}]").Want(t, exit.Usage, "", "tenant")
	s.apply("keys: []", "--prune", "--yes").Want(t, exit.Usage, "", "tenant")
	s.warifu("keys", "create", "--all-tenants", "--scope", "read,resolve", "--reason", "r").Want(t, exit.OK, "WARIFU_API_KEY=", "")

	id := strings.Split(s.read(operatorKeyFile), "_")[2]
	s.warifu("keys", "revoke", id, "--reason", "r", "--yes").Want(t, exit.Precondition, "", "rotate")
	s.warifu("keys", "rotate", "--overlap", "0s", "--out", s.path(operatorKeyFile), "--reason", "r", "--yes").Want(t, exit.OK, "written to", "")
	s.warifu("tenants", "list").Want(t, exit.OK, "dev", "")
}
