package e2e

import (
	"bytes"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/warifu/warifu/cmd/warifu/internal/cli"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// fileEncodings returns text in the encodings and line endings in which editors and shells save it.
func fileEncodings(t *testing.T, text string) map[string]string {
	t.Helper()
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(crlf)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]string{"clean": text, "CRLF": crlf, "BOM": "\ufeff" + crlf, "UTF-16": utf16}
}

func TestInvalidFilesNameTheCause(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	// "500.000" is ambiguous, because some locales use the dot to group thousands.
	const quota = "tenants:\n  - name: shop\n    quotas:\n      retained_keys_max: "
	config, apply := []string{"config", "print", "--effective", "--config"}, []string{"apply", "--dry-run", "-f"}
	for _, c := range []struct {
		args       []string
		text, want string
	}{
		{config, "listen: 127.0.0.1:24081\n---\nconsole: true\n", "line 2"},
		{config, "quota_keys: 500.000\n", "line 1: quota_keys: \"500.000\" is ambiguous"},
		{config, "docs: true\nquota_keys: 0.5\n", "line 2: quota_keys"},
		{config, "store_conns: 4294967312\n", "store_conns"},
		{config, "docs: true\ntenant:\n  - id: 1\n", "line 2"},
		{config, "tenants:\n\t- id: 1\n", "tab"},
		{config, "docs:\u00a0true\n", "no-break space"},
		{apply, quota + "500.000\n", "line 4"},
		{apply, quota + "0.5\n", "line 4"},
		{[]string{"loadtest", "run"}, "name: a\nstreams:\n\t- name: b\n", "tab"},
	} {
		for _, text := range fileEncodings(t, c.text) {
			f.warifu(append(c.args, f.write("input.yaml", text))...).Want(t, exit.Usage, "", c.want)
		}
	}
	f.warifu("tenants", "create", "shop", "--retained-keys-max", "500.000").Want(t, exit.Usage, "", "ambiguous")
	f.warifu("keys", "new", "--env", "Live").Want(t, exit.Usage, "", "--env")
	f.setenv("WARIFU_QUOTA_KEYS=500.000")
	f.warifu("config", "print", "--effective").Want(t, exit.Usage, "", "WARIFU_QUOTA_KEYS")
}

func TestHugeFilesAreRejectedUnread(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	huge := f.write("huge", "")
	if err := os.Truncate(huge, 103e6); err != nil {
		t.Fatal(err)
	}
	f.warifu("serve", "--config", huge).Want(t, exit.Usage, "", "4 MiB")
	f.warifu("apply", "--dry-run", "-f", huge).Want(t, exit.Usage, "", "4 MiB")
	f.warifu("loadtest", "run", huge).Want(t, exit.Usage, "", "1 MiB")
	f.warifu("claims", "list", "--api-key-file", huge).Want(t, exit.Usage, "", "1 MiB")
}

func TestEffectiveConfigurationLoadsAgain(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	for _, store := range []string{"", "pebble:/srv/warifu", "postgres://db.invalid/warifu?sslmode=require"} {
		first := f.warifu("config", "print", "--effective", "--store", store, "--quota-bytes", "10GiB")
		first.Want(t, exit.OK, "10GiB", "")
		for name, text := range fileEncodings(t, first.Stdout) {
			if again := f.warifu("config", "print", "--effective", "--config", f.write("warifu.yaml", text)); again != first {
				t.Errorf("store %q, %s: got %+v, want %+v", store, name, again, first)
			}
		}
	}
}

func TestEquivalentSpellingsAndEncodingsOfInputAreAccepted(t *testing.T) {
	t.Parallel()
	f, _ := newDevWorkDir(t)
	t.Run("key file in any encoding", func(t *testing.T) {
		for _, text := range fileEncodings(t, f.read(teamKeyFile)) {
			f.warifu("claims", "list", "--api-key-file", f.write("saved.key", text)).Want(t, exit.OK, "CONSUMER", "")
		}
	})
	t.Run("durations, sizes and enum values in flags", func(t *testing.T) {
		f.warifu("consumers", "put", "slow", "--lease-max", "1d", "--on-lease-loss", "hold", "--result-bytes-max", "64Ki", "--reason", "test", "-o", "json").
			Want(t, exit.OK, `"resultBytesMax": 65536`, "")
		today := time.Now().UTC().Format(time.DateOnly)
		f.spawn("once", "--consumer", "slow", "--event-id", "e", "--lease", "1d", "--event-time", today, "--", "echo", "ran").Want(t, exit.OK, "ran", "")
	})
	t.Run("dates without a time", func(t *testing.T) {
		f.warifu("keys", "create", "--scope", "claim", "--expires", "2127-06-30", "--reason", "dated", "-o", "json").
			Want(t, exit.OK, "2127-06-30T00:00:00Z", "")
		f.warifu("audit", "list", "--from", "2026-01-01").Want(t, exit.OK, "dated", "")
		if got := f.warifu("audit", "list", "--from", "2127-01-01"); got.Code != exit.OK || strings.Contains(got.Stdout, "dated") {
			t.Errorf("audit list from a future date = %+v, want success and no entries", got)
		}
	})
	t.Run("apply file equals its canonical form", func(t *testing.T) {
		const typed = `tenants:
  - name: shop
    quotas: {retained_keys_max: "500000", stored_bytes_max: 1.5GiB}
    consumers:
      - {name: a, on_lease_loss: hold, attempts_max: "3", redelivery_window: 1w}
    keys:
      - {name: workers, scopes: [claim], expires: 2130-01-02 00:00:00Z}
`
		canonical := strings.NewReplacer(`"`, "", "1.5GiB", "1610612736", "hold", "HOLD", "1w", "168h", "02 00", "02T00").Replace(typed)
		plan := func(text string) string {
			got := f.warifu("apply", "--api-key-file", f.path(operatorKeyFile), "--dry-run", "-o", "json", "-f", f.write("apply.yaml", text))
			got.Want(t, exit.OK, "", "")
			return got.Stdout
		}
		f.warifu("apply", "--api-key-file", f.path(operatorKeyFile), "--reason", "test", "--keys", f.path("keys"), "-f", f.write("apply.yaml", canonical)).
			Want(t, exit.OK, "", "")
		want := plan(canonical)
		if plan(strings.Replace(typed, "1.5GiB", "1.5GB", 1)) == want {
			t.Fatalf("the plan does not show a changed quota: %s", want)
		}
		for name, text := range fileEncodings(t, typed) {
			if got := plan(text); got != want {
				t.Errorf("%s: got %s, want %s", name, got, want)
			}
		}
	})
}

func TestCAFileIsAcceptedInEveryTextEncoding(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) }))
	defer server.Close()
	f := newWorkDir(t)
	f.setenv("WARIFU_API_KEY=unused")
	for _, text := range fileEncodings(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))) {
		// Denied means that the handshake succeeded.
		f.spawn("claims", "list", "--url", server.URL, "--ca-file", f.write("ca.pem", text)).Want(t, exit.Denied, "", "")
	}
}

type terminalBuffer struct{ bytes.Buffer }

func (*terminalBuffer) IsTerminal() bool { return true }

func TestOnceAnnouncesReplayOnATerminal(t *testing.T) {
	t.Parallel()
	f, server := newTenantWorkDir(t)
	const event = "-it's 1"
	f.once(event, nil, "echo out").Want(t, exit.OK, "out", "")
	if piped := f.once(event, nil, "echo out"); piped.Stderr != "" {
		t.Errorf("stderr without a terminal = %q, want no replay notice", piped.Stderr)
	}

	f.setenv("WARIFU_URL=")
	var stdout bytes.Buffer
	var stderr terminalBuffer
	code := cli.Run(t.Context(), system.System{
		Args:    []string{"once", "--url", server.url, "--consumer", "c", "--event-id", event, "--", "true"},
		Environ: f.env, Stdout: &stdout, Stderr: &stderr, Now: time.Now,
	})
	_, command, found := strings.Cut(stderr.String(), "\n  warifu ")
	if code != exit.OK || stdout.String() != "out\n" || !found || !strings.Contains(command, server.url) {
		t.Fatalf("code %d, stdout %q, stderr %q; want the replayed output and a suggested command for this server", code, &stdout, &stderr.Buffer)
	}
	// The suggested command forgets the event, so that it runs again.
	f.sh("./warifu "+strings.Replace(command, " -- ", " --yes -- ", 1)).Want(t, exit.OK, "", "")
	f.once(event, []string{"--url", server.url}, "echo again").Want(t, exit.OK, "again", "")
}
