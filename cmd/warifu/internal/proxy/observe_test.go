package proxy

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/poll"
)

func TestObserveAndThenEnforce(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	r, p := in.proxyRig(t, respond(func(r *http.Request) string { return r.Header.Get(headerEventID) }), "--observe", "--require-key", "--admin-listen", "127.0.0.1:0")
	admin := "http://" + p.MustAwaitOutput(t, `"admin_address":"([^"]+)"`)
	counted := func(result string) {
		t.Helper()
		poll.Eventually(t, result, func() bool {
			return strings.Contains(call(http.MethodGet, admin+"/metrics"), `warifu_proxy_observed_total{result="`+result+`"} 1`)
		})
	}
	first := r.send("POST /orders", "x", key, alice)
	counted("recorded")
	r.want(r.send("POST /orders", "x", key, alice), first, 2)
	counted("duplicate")
	r.want(r.send("POST /orders", "y", key, alice), first, 3)
	counted("mismatch")
	r.want(r.send("POST /orders", "x", alice), "200 ", 4)
	counted("unusable")

	r.url = in.proxy(r.upstream.URL).url
	r.want(r.send("POST /orders", "x", key, alice), first, 4)
	poll.Eventually(t, "the history", func() bool {
		history := in.run("claims", "explain", strings.TrimPrefix(first, "200 "))
		return !strings.Contains(history, "rejected") && strings.Contains(history, "1 delivery was skipped as DUPLICATE") &&
			strings.Contains(history, "1 delivery would have been DUPLICATE, and the handler ran") &&
			strings.Contains(history, "1 delivery would have been MISMATCH, and the handler ran")
	})
}

func TestObservingStartsWithABadKey(t *testing.T) {
	t.Parallel()
	r, _ := newInstallation(t).proxyRig(t, ok, "--observe", "--api-key-file", writeFile(t, "wrong"))
	r.want(r.send("POST /orders", "x", key, alice), "200 ok", 1)
}

func TestFollowsItsKeyFile(t *testing.T) {
	t.Parallel()
	in, path := newInstallation(t), filepath.Join(t.TempDir(), "key")
	create := func() (id string) {
		var made struct {
			Key    struct{ ID string }
			Secret string
		}
		must(t, json.Unmarshal([]byte(in.run("keys", "create", "--scope", "claim", "--reason", "test", "-o", "json")), &made))
		must(t, os.WriteFile(path, []byte(made.Secret), 0o600))
		return made.Key.ID
	}
	old := create()
	r, _ := in.proxyRig(t, ok, "--api-key-file", path)
	r.want(r.send("POST /orders", "x", key, alice), "200 ok", 1)
	create()
	in.run("keys", "revoke", old, "--reason", "test", "--yes")
	r.want(r.send("POST /refunds", "x", key, alice), "200 ok", 2)
}
