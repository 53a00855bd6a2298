package cli

import (
	"encoding/pem"
	"io"
	"io/fs"
	"log"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/server/tenant"
)

// A context is a saved server URL with an API key and a default tenant. `usage` serves as any API
// call here: its output contains "retained_keys" when it succeeds.

// newFakeWithoutCredentials returns a fake whose commands have no URL or key in their
// environment, and a well-formed API key.
func newFakeWithoutCredentials(t *testing.T) (f *fakeAPI, key string) {
	t.Helper()
	f = newFakeAPI(t)
	f.env = []string{"XDG_CONFIG_HOME=" + f.home}
	key, _ = tenant.NewKey("live")
	return f, key
}

func (f *fakeAPI) contextsPath() string { return filepath.Join(f.home, "warifu", "contexts.yaml") }

func (f *fakeAPI) keyFile(key string) string {
	f.t.Helper()
	path := filepath.Join(f.t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(key+"\n"), 0o600); err != nil {
		f.t.Fatal(err)
	}
	return path
}

// runPiped runs a command with text on its standard input, which is not a terminal.
func (f *fakeAPI) runPiped(text string, args ...string) clitest.Outcome {
	return f.runWithStdin(strings.NewReader(text), args...)
}

func TestContextsAreSavedPrivatelyAndNeverShowTheSecret(t *testing.T) {
	t.Parallel()
	f, key := newFakeWithoutCredentials(t)
	f.run("context", "show").Want(t, exit.NotFound, "", "context add")
	f.run("usage").Want(t, exit.Denied, "", "no API key")
	f.runPiped(key+"\n", "context", "add", "prod", "--url", f.url, "--api-key-stdin", "--tenant", "shop").Want(t, exit.OK, "", "current context")
	f.run("context", "add", "other", "--url", "https://w.example", "--api-key-file", f.keyFile(key)).Want(t, exit.OK, "", `current context is "prod"`)
	f.run("context", "add", "prod", "--url", f.url, "--api-key-file", f.keyFile(key)).Want(t, exit.Conflict, "", "--replace")
	id, _, _ := tenant.ParseKey(key)
	for _, args := range [][]string{
		{"context", "list"}, {"context", "list", "-o", "json"}, {"context", "list", "-o", "yaml"},
		{"context", "show"}, {"context", "show", "prod", "-o", "json"}, {"context", "show", "-o", "yaml"},
	} {
		got := f.run(args...)
		got.Want(t, exit.OK, id, "")
		if strings.Contains(got.Stdout+got.Stderr, key[len("wf_live_")+len(id)+1:]) { // the secret follows the ID
			t.Errorf("%v shows the secret: %s", args, got.Stdout)
		}
	}
	info, err := os.Stat(f.contextsPath())
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("contexts file: mode %v, error %v; want mode 0600", info.Mode(), err)
	}
	f.run("usage").Want(t, exit.OK, "retained_keys", "")
	if all := f.takeRequests(); all[0].key != key {
		t.Errorf("key sent = %q, want the context's key", all[0].key)
	}
	f.run("context", "use", "other").Want(t, exit.OK, "", "")
	f.run("context", "show").Want(t, exit.OK, "https://w.example", "")
	f.run("context", "remove", "other").Want(t, exit.OK, "", "")
	f.run("context", "show").Want(t, exit.NotFound, "", "")
	f.run("context", "use", "other").Want(t, exit.NotFound, "", `"other" not found`)
	left, err := os.ReadDir(filepath.Dir(f.contextsPath()))
	if err != nil || len(left) != 1 {
		t.Errorf("configuration directory has %v (error %v), want only contexts.yaml", left, err)
	}
}

func TestContextAddRejectsInvalidInputAndSavesNothing(t *testing.T) {
	t.Parallel()
	f, key := newFakeWithoutCredentials(t)
	wrong := key[:len(key)-1] + "x"
	for _, c := range []struct {
		wantStderr string
		args       []string
	}{
		{"--url is required", []string{"p", "--api-key-stdin"}},
		{"https://HOST", []string{"p", "--url", "w.example:80", "--api-key-stdin"}},
		{"without credentials", []string{"p", "--url", "http://ann:geheim@w.example", "--api-key-stdin"}},
		{"no API key", []string{"p", "--url", "http://w.example"}},
		{"name", []string{"p/q", "--url", "http://w.example", "--api-key-stdin"}},
		{"mistyped", []string{"p", "--url", "http://w.example", "--api-key-file", f.keyFile(wrong)}},
		{"none of the others can be", []string{"p", "--url", "http://w.example", "--api-key-file", "f", "--api-key-stdin"}},
	} {
		got := f.runPiped(key, append([]string{"context", "add"}, c.args...)...)
		if got.Code != exit.Usage || !strings.Contains(got.Stderr, c.wantStderr) {
			t.Errorf("%v: %+v, want %q", c.args, got, c.wantStderr)
		}
		if strings.Contains(got.Stderr, "geheim") || strings.Contains(got.Stderr, wrong) {
			t.Errorf("%v: stderr reveals a secret: %q", c.args, got.Stderr)
		}
	}
	if _, err := os.Stat(f.contextsPath()); !os.IsNotExist(err) {
		t.Errorf("Stat of the contexts file = %v, want it not to exist", err)
	}
	// A valid http:// URL of a remote host is saved, with a warning.
	f.runPiped(key, "context", "add", "far", "--url", "http://w.example", "--api-key-stdin").Want(t, exit.OK, "", "unencrypted")
}

func TestContextFileAccessibleToOtherUsersIsRejected(t *testing.T) {
	t.Parallel()
	for _, mode := range []fs.FileMode{0o640, 0o604, 0o620, 0o666} {
		f, key := newFakeWithoutCredentials(t)
		f.runPiped(key, "context", "add", "prod", "--url", f.url, "--api-key-stdin").Want(t, exit.OK, "", "")
		if err := os.Chmod(f.contextsPath(), mode); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{{"usage"}, {"context", "list"}, {"context", "use", "prod"}, {"usage", "--context", "prod"}} {
			got := f.run(args...)
			got.Want(t, exit.Usage, "", "chmod 600")
			if strings.Contains(got.Stderr, key) {
				t.Errorf("%v shows the key", args)
			}
		}
		if calls := f.takeMethodNames(); calls != "" {
			t.Errorf("mode %o: calls = %q, want none", mode, calls)
		}
	}
}

func TestCorruptContextFileIsAnErrorThatOmitsTheKey(t *testing.T) {
	t.Parallel()
	f, key := newFakeWithoutCredentials(t)
	if err := os.MkdirAll(filepath.Dir(f.contextsPath()), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{
		"contexts:\n  prod:\n    url: " + f.url + "\n    apikey: " + key + "\n", "contexts: " + key + "\n", key, "contexts:\n  prod: [" + key + "]\n",
	} {
		if err := os.WriteFile(f.contextsPath(), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got := f.run("usage")
		got.Want(t, exit.Usage, "", "contexts.yaml")
		if strings.Contains(got.Stderr, key[20:]) {
			t.Errorf("stderr reveals the key: %q", got.Stderr)
		}
	}
}

// A context that --context names ranks with the flags. An empty wantKey means that the fake
// must receive no request. The context "gone" points to a closed port.
func TestFlagsOverrideVariablesWhichOverrideTheContext(t *testing.T) {
	t.Parallel()
	f, contextKey := newFakeWithoutCredentials(t)
	flagKey, _ := tenant.NewKey("flag")
	envKey, _ := tenant.NewKey("variable")
	flagKeyFile, envKeyFile := f.keyFile(flagKey), f.keyFile(envKey)
	f.runPiped(contextKey, "context", "add", "prod", "--url", f.url, "--api-key-stdin", "--tenant", "shop").Want(t, exit.OK, "", "")
	f.runPiped(contextKey, "context", "add", "gone", "--url", "http://127.0.0.1:1", "--api-key-stdin", "--tenant", "paper").Want(t, exit.OK, "", "")
	withURL := " WARIFU_URL=" + f.url
	for _, c := range []struct {
		name, args, env     string
		wantKey, wantTenant string
		code                int
	}{
		{"context", "usage", "", contextKey, "shop", exit.OK},
		{"flag for key", "usage --api-key-file " + flagKeyFile, "", flagKey, "shop", exit.OK},
		{"variable for key", "usage", "WARIFU_API_KEY=" + envKey + withURL, envKey, "shop", exit.OK},
		{"variable for file", "usage", "WARIFU_API_KEY_FILE=" + envKeyFile + withURL, envKey, "shop", exit.OK},
		{"variable for key, flag for URL", "usage --url " + f.url, "WARIFU_API_KEY=" + envKey, envKey, "shop", exit.OK},
		{"a variable's key does not go to the context's server", "usage", "WARIFU_API_KEY=" + envKey, "", "", exit.Denied},
		{"a variable's key file does not go to the context's server", "usage", "WARIFU_API_KEY_FILE=" + envKeyFile, "", "", exit.Denied},
		{"a variable's key does not go to the server of WARIFU_CONTEXT", "usage", "WARIFU_CONTEXT=prod WARIFU_API_KEY=" + envKey, "", "", exit.Denied},
		{"flag before variable", "usage --api-key-file " + flagKeyFile, "WARIFU_API_KEY=" + envKey, flagKey, "shop", exit.OK},
		{"tenant flag", "usage --tenant paper", "", contextKey, "paper", exit.OK},
		{"no tenant", "usage --tenant=", "", contextKey, "", exit.OK},
		{"WARIFU_CONTEXT", "usage", "WARIFU_CONTEXT=gone", "", "", exit.Unavailable},
		{"--context before WARIFU_CONTEXT", "usage --context prod", "WARIFU_CONTEXT=gone", contextKey, "shop", exit.OK},
		{"--context before variables", "usage --context prod", "WARIFU_URL=http://127.0.0.1:1 WARIFU_API_KEY=" + envKey, contextKey, "shop", exit.OK},
		{"URL variable before the context", "usage", "WARIFU_URL=http://127.0.0.1:1 WARIFU_API_KEY=" + envKey, "", "", exit.Unavailable},
		{"URL flag before --context", "usage --context gone --api-key-file " + flagKeyFile + " --url " + f.url, "", flagKey, "", exit.OK},
		{"another server's tenant is not the context's", "usage", "WARIFU_CONTEXT=gone WARIFU_API_KEY=" + envKey + withURL, envKey, "", exit.OK},
		{"no such context", "usage --context no", "", "", "", exit.NotFound},
		{"a context's key does not go to another --url", "usage --context gone --url " + f.url, "", "", "", exit.Denied},
		{"a context's key does not go to another WARIFU_URL", "usage", "WARIFU_CONTEXT=gone WARIFU_URL=" + f.url, "", "", exit.Denied},
	} {
		f.env = append([]string{"XDG_CONFIG_HOME=" + f.home}, strings.Fields(c.env)...)
		got := f.run(strings.Fields(c.args)...)
		all := f.takeRequests()
		if got.Code != c.code {
			t.Errorf("%s: %+v, want code %d", c.name, got, c.code)
		}
		if c.wantKey == "" && len(all) > 0 || c.wantKey != "" && (len(all) != 1 || all[0].key != c.wantKey) {
			t.Errorf("%s: requests = %v, want one with key %q (none if empty)", c.name, all, c.wantKey)
			continue
		}
		if c.wantKey != "" {
			if m, ok := all[0].message.(interface{ GetTenant() string }); !ok || m.GetTenant() != c.wantTenant {
				t.Errorf("%s: %v, want tenant %q", c.name, all[0].message, c.wantTenant)
			}
		}
	}
}

func TestCAFileIsValidatedAndThenTrustedByFlagOrContext(t *testing.T) {
	t.Parallel()
	f, key := newFakeWithoutCredentials(t)
	f.run("usage", "--api-key-file", f.keyFile(key), "--ca-file", f.keyFile("text")).Want(t, exit.Usage, "", "certificate")
	f.run("usage", "--api-key-file", f.keyFile(key), "--ca-file", "none").Want(t, exit.Usage, "", "none")
	f.run("usage", "--api-key-file", f.keyFile(key), "--client-cert-file", "none").Want(t, exit.Usage, "", "both")
	server := httptest.NewUnstartedServer(f.mux)
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // some handshakes are meant to fail
	server.StartTLS()
	defer server.Close()
	ca := f.keyFile(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	f.run("usage", "--url", server.URL, "--api-key-file", f.keyFile(key)).Want(t, exit.Unavailable, "", "certificate")
	f.run("usage", "--url", server.URL, "--api-key-file", f.keyFile(key), "--ca-file", ca).Want(t, exit.OK, "retained_keys", "")
	f.runPiped(key, "context", "add", "sealed", "--url", server.URL, "--api-key-stdin", "--ca-file", ca).Want(t, exit.OK, "", "")
	f.run("usage").Want(t, exit.OK, "retained_keys", "")
	if calls := f.takeMethodNames(); calls != "GetUsage GetUsage" {
		t.Errorf("calls = %q, want one GetUsage for each of the two trusting commands", calls)
	}
}
