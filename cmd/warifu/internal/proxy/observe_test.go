package proxy

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// In observe mode the proxy forwards every request, and only counts what it would have decided. The
// service responds with the event ID, and wantResponseAndRuns counts the requests that reach it.
func TestObserveModeForwardsDuplicatesAndRecordsForLater(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	r, p := in.startProxyFixture(t, respond(func(r *http.Request) string { return r.Header.Get(headerEventID) }), "--observe", "--require-key", "--admin-listen", "127.0.0.1:0")
	admin := "http://" + p.MustAwaitOutput(t, `"admin_address":"([^"]+)"`)
	awaitCounted := func(result string) {
		t.Helper()
		poll.Eventually(t, result, func() bool {
			return strings.Contains(call(http.MethodGet, admin+"/metrics"), `warifu_proxy_observed_total{result="`+result+`"} 1`)
		})
	}
	first := r.send("POST /orders", "x", keyHeader, asAlice)
	awaitCounted("recorded")
	r.wantResponseAndRuns(r.send("POST /orders", "x", keyHeader, asAlice), first, 2)
	awaitCounted("duplicate")
	r.wantResponseAndRuns(r.send("POST /orders", "y", keyHeader, asAlice), first, 3)
	awaitCounted("mismatch")
	r.wantResponseAndRuns(r.send("POST /orders", "x", asAlice), "200 ", 4) // without the required key
	awaitCounted("unusable")

	// An enforcing proxy replays what the observing one recorded.
	r.url = in.startProxy(r.upstream.URL).url
	r.wantResponseAndRuns(r.send("POST /orders", "x", keyHeader, asAlice), first, 4)
	poll.Eventually(t, "the history", func() bool {
		history := in.run("claims", "explain", strings.TrimPrefix(first, "200 "))
		return !strings.Contains(history, "rejected") && strings.Contains(history, "1 delivery was skipped as DUPLICATE") &&
			strings.Contains(history, "1 delivery would have been DUPLICATE, and the handler ran") &&
			strings.Contains(history, "1 delivery would have been MISMATCH, and the handler ran")
	})
}

func TestObserveModeStartsDespiteAnInvalidAPIKey(t *testing.T) {
	t.Parallel()
	r, _ := newInstallation(t).startProxyFixture(t, respondOK, "--observe", "--api-key-file", writeFile(t, "wrong"))
	r.wantResponseAndRuns(r.send("POST /orders", "x", keyHeader, asAlice), "200 ok", 1)
}

func TestProxyReloadsARotatedAPIKeyFile(t *testing.T) {
	t.Parallel()
	in, path := newInstallation(t), filepath.Join(t.TempDir(), "key")
	create := func() (id string) {
		var created struct {
			Key    struct{ ID string }
			Secret string
		}
		must(t, json.Unmarshal([]byte(in.run("keys", "create", "--scope", "claim", "--reason", "test", "-o", "json")), &created))
		must(t, os.WriteFile(path, []byte(created.Secret), 0o600))
		return created.Key.ID
	}
	old := create()
	r, _ := in.startProxyFixture(t, respondOK, "--api-key-file", path)
	r.wantResponseAndRuns(r.send("POST /orders", "x", keyHeader, asAlice), "200 ok", 1)
	create()
	in.run("keys", "revoke", old, "--reason", "test", "--yes")
	r.wantResponseAndRuns(r.send("POST /refunds", "x", keyHeader, asAlice), "200 ok", 2)
}
