package e2e

import (
	"encoding/hex"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// kekText returns a key-encryption key in hexadecimal.
func kekText(seed byte) string {
	return hex.EncodeToString([]byte(strings.Repeat(string([]byte{seed, 7}), 16)))
}

// serverCommands returns the arguments of `serve` and `dev`, with a free port and data in f.dir.
func (f *workDir) serverCommands() [][]string {
	data := f.path("warifu-data")
	return [][]string{{"serve", "--listen", "127.0.0.1:0", "--metrics-listen", "", "--data", data}, {"dev", "--listen", "127.0.0.1:0", "--data", data}}
}

func TestInvalidConfigurationFailsBeforeAStoreIsCreated(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	a, b := f.write("a.key", kekText(1)), f.write("b.key", kekText(2))
	bad, text := f.write("bad.key", "not a key"), f.write("text.pem", "text")
	for _, c := range []struct {
		name       string
		args       []string
		wantStderr string
	}{
		{"open to the network", []string{"--listen", "0.0.0.0:0"}, "--insecure-listen"},
		{"no certificate", []string{"--tls-cert-file", "none.pem", "--tls-key-file", text}, "none.pem"},
		{"not a certificate", []string{"--tls-cert-file", text, "--tls-key-file", text}, "text.pem"},
		{"missing encryption key", []string{"--seal-key-files", "a=none.key"}, "none.key"},
		{"invalid encryption key", []string{"--seal-key-files", "a=" + a + ",b=" + bad}, "bad.key"},
		{"a public path with a slash", []string{"--public-path", "/a/"}, "public_path"},
		{"sign-on without an issuer", []string{"--oidc-client-id", "x"}, "oidc_issuer"},
		{"sign-on without a console", []string{"--console=false", "--oidc-issuer", "https://i"}, "requires console"},
		{"sign-on without a secret", []string{"--console", "--oidc-issuer", "https://i"}, "oidc_client_secret_file"},
		{"sign-on with an invalid group key", []string{
			"--console", "--oidc-issuer", "https://i", "--oidc-client-id", "x", "--oidc-client-secret-file", text, "--oidc-group-keys", "owners=",
		}, "is not group=KEY_ID"},
		{"sign-on without a public URL", []string{
			"--console", "--oidc-issuer", "https://i", "--oidc-client-id", "x", "--oidc-client-secret-file", text, "--oidc-group-keys", "a=key",
		}, "public URL"},
		{"sign-on with a missing secret file", []string{
			"--console", "--oidc-issuer", "https://i", "--oidc-client-id", "x", "--oidc-client-secret-file", "none", "--oidc-group-keys", "a=key", "--public-url", "https://w",
		}, "none"},
		{"two encryption keys with one ID", []string{"--seal-key-files", "a=" + a + ", a=" + b}, `two keys have the ID "a"`},
	} {
		for _, command := range f.serverCommands() {
			got := f.warifu(append(command, c.args...)...)
			if got.Code != exit.Usage || !strings.Contains(got.Stderr, c.wantStderr) || !strings.Contains(got.Stderr, "configuration: ") {
				t.Errorf("%s, %s: %+v, want %q", command[0], c.name, got, c.wantStderr)
			}
			if _, err := os.Stat(f.path("warifu-data")); err == nil {
				t.Fatalf("%s, %s: the data directory was created, want none", command[0], c.name)
			}
		}
	}
}

func TestStoreCommandsIgnoreUnusableListenerSettings(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.write("warifu.yaml", "listen: 0.0.0.0:8080\n")
	f.setenv("WARIFU_CONFIG=" + f.path("warifu.yaml"))
	f.warifu("migrate", "print", "--all", "--store", "postgres://nowhere.invalid/x").Want(t, exit.OK, "CREATE TABLE", "")
	f.warifu("keys", "bootstrap", "--data", f.path("data")).Want(t, exit.OK, "WARIFU_API_KEY=", "")
	f.write("warifu.yaml", "listen: 0.0.0.0:8080\ntls_cert_file: none.pem\ntls_key_file: none.pem\n")
	f.warifu("keys", "bootstrap", "--data", f.path("data"), "--force").Want(t, exit.OK, "WARIFU_API_KEY=", "")
}

func TestEncryptionKeyAccessibleToOtherUsersIsRejected(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.write("a.key", kekText(1))
	for _, mode := range []fs.FileMode{0o604, 0o620, 0o644, 0o660} {
		if err := os.Chmod(f.path("a.key"), mode); err != nil {
			t.Fatal(err)
		}
		for _, command := range f.serverCommands() {
			got := f.warifu(append(command, "--seal-key-files", "a="+f.path("a.key"))...)
			if got.Code != exit.Usage || !strings.Contains(got.Stderr, "chmod 600 "+f.path("a.key")) || strings.Contains(got.Stderr, kekText(1)) {
				t.Errorf("%s, mode %o: result = %+v, want a usage error that suggests chmod and omits the key", command[0], mode, got)
			}
		}
	}
	if err := os.Chmod(f.path("a.key"), 0o400); err != nil {
		t.Fatal(err)
	}
	f.startDev("--seal-key-files", "a="+f.path("a.key"))
}

// Every URL is invalid or unreachable, so the error may come from the database driver.
func TestNoCommandPrintsTheStorePasswordEvenInErrors(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.writeServeConfig()
	for _, url := range []string{
		"postgres://u:" + clitest.EscapedPassword + "@127.0.0.1:notaport/x",
		"postgres://u:" + clitest.Password + "@127.0.0.1:1/x", // unescaped, so the URL does not parse
		"postgres://u:s3cret@halves@127.0.0.1:1/x",
		"postgres://127.0.0.1:1/x?user=u&password=" + clitest.EscapedPassword + "&pool_max_conns=many",
		"postgres://u:" + clitest.EscapedPassword + "@127.0.0.1:1/x?sslmode=maybe",
		"cockroach://u:" + clitest.EscapedPassword + "@127.0.0.1:1/x?default_query_exec_mode=exec",
	} {
		for _, command := range [][]string{
			f.serveArgs("--store-timeout", "100ms"), {"dev", "--listen", "127.0.0.1:0", "--store-timeout", "100ms"}, {"doctor"},
			{"migrate", "up"}, {"migrate", "status"}, {"migrate", "print"}, {"config", "print", "--effective"}, {"conformance"},
		} {
			got := f.warifu(append(command, "--store", url)...)
			got.WantNoPassword(t)
			if got.Code == 0 && command[0] != "config" {
				t.Errorf("%v %s: result = %+v, want a failure", command, url, got)
			}
		}
	}
	f.write("print.yaml", "store: postgres://u:"+clitest.EscapedPassword+"@localhost/x\n")
	printed := f.warifu("config", "print", "--effective", "--config", f.path("print.yaml"))
	printed.Want(t, 0, "store: postgres://u:xxxxx@localhost/x", "")
	printed.WantNoPassword(t)
}

func TestConfigPrintMergesAllSourcesAndMasksSecrets(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.write("warifu.yaml", clitest.TenantYAML)
	f.setenv("WARIFU_CONFIG="+f.path("warifu.yaml"), "WARIFU_LOG_LEVEL=debug")
	got := f.warifu("config", "print", "--effective", "--data", "elsewhere")
	got.Want(t, 0, "data: elsewhere", "")
	got.Want(t, 0, "log_level: debug", "")
	got.Want(t, 0, "redelivery_window: 4h", "")
	got.Want(t, 0, `secret_sha256: '********'`, "")
	if strings.Contains(got.Stdout, clitest.SecretSHA256) {
		t.Fatal("the hash of a secret is printed")
	}
	f.warifu("config", "print").Want(t, 0, "WARIFU_METRICS_LISTEN", "")
	f.write("warifu.yaml", "tenants: [{id: 0, name: x}]")
	f.warifu("config", "print", "--effective").Want(t, exit.Usage, "", "x")
}
