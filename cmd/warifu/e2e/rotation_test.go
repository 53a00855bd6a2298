package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// mountSecret replaces the directory "secret" as Kubernetes does, by renaming a symbolic link.
func (f *workDir) mountSecret(files map[string][]byte) {
	f.t.Helper()
	dir := f.t.TempDir()
	var err error
	for name, data := range files {
		err = errors.Join(err, os.WriteFile(dir+"/"+name, data, 0o600))
	}
	if err := errors.Join(err, os.Symlink(dir, f.path("next")), os.Rename(f.path("next"), f.path("secret"))); err != nil {
		f.t.Fatal(err)
	}
}

// rotateDatabase gives the database a new CA and the user "app" a new password. It mounts what that
// user needs to log in, including a client certificate.
func (f *workDir) rotateDatabase(db *pgtest.Server, password string) {
	f.t.Helper()
	ca := clitest.NewAuthority(f.t)
	cert, key := ca.Issue("app", 9*clitest.Year)
	url, err := db.SetPassword(f.t.Context(), db.URL(), "app", password)
	if err := errors.Join(err, db.RequireTLS(ca.PEM, cert, key)); err != nil {
		f.t.Fatal(err)
	}
	url = strings.Replace(url, "disable", "verify-full&sslrootcert=secret/ca&sslcert=secret/cert&sslkey=secret/key", 1)
	f.mountSecret(map[string][]byte{"url": []byte(url), "ca": ca.PEM, "cert": cert, "key": key})
}

func TestServeReloadsRotatedDatabaseCredentials(t *testing.T) {
	t.Parallel()
	db := testdb.Private(t, pgtest.Config{})
	f := newWorkDir(t)
	key := f.writeServeConfig()
	f.migrate(db.URL())
	f.rotateDatabase(db, "canary/1")
	p := f.serveConfigured(key, "--store-file", "secret/url", "--store-max-conns", "3", "--store-pooler", "on", "--drain-delay", "0s")
	wantGrant := func(n int) {
		poll.Eventually(t, "a claim is granted", func() bool {
			return p.call("Claim", claimRequest("inventory", fmt.Sprint(n), n)).Decision == "DECISION_GRANTED"
		})
	}
	f.rotateDatabase(db, "canary/2") // also ends all connections
	wantGrant(1)
	p.MustSignal(t, syscall.SIGHUP)
	p.awaitText(p.Stderr, "reloaded the secret files")

	// A half-written file is reported, and the server keeps its previous credentials.
	f.write("secret/url", "postgres://app:canary")
	p.MustSignal(t, syscall.SIGHUP)
	poll.Eventually(t, "the half-written file is reported", func() bool { return strings.Contains(p.metrics("/metrics"), "\nwarifu_store_login_failing 1\n") })
	wantGrant(2)
	poll.Eventually(t, "at most store_max_conns connections are open", func() bool {
		return clitest.QueryInt(t, db.URL(), "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'") <= 3
	})
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 || strings.Contains(p.Stderr(), "canary") {
		t.Errorf("exit code %d, want 0 and no password (canary) in the log: %s", code, p.Stderr())
	}
}

func TestSIGHUPReloadsWebhookSecrets(t *testing.T) {
	t.Parallel()
	var signatures atomic.Int64
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		signatures.Store(int64(len(strings.Fields(r.Header.Get("Webhook-Signature")))))
	}))
	defer receiver.Close()
	f := newWorkDir(t)
	secret := "whsec_" + strings.Repeat("A", 32) + "\n"
	p := f.startDev("--webhook-url", receiver.URL, "--webhook-secret-file", f.write("hook", secret), "--log-level", "info")
	f.write("hook", strings.ReplaceAll(secret, "A", "B")+secret)
	p.MustSignal(t, syscall.SIGHUP)
	p.awaitText(p.Stderr, "reloaded the secret files")
	// An empty file is reported, and both secrets stay in use.
	f.write("hook", "")
	p.MustSignal(t, syscall.SIGHUP)
	p.awaitText(p.Stderr, "webhook_secret_file")

	// Trigger a webhook: under HOLD, the server reports a claim whose lease expires.
	f.setenv("WARIFU_URL="+p.url, "WARIFU_API_KEY="+p.key)
	f.warifu("consumers", "put", "pay", "--on-lease-loss", "HOLD", "--reason", "test", "--yes").Want(t, 0, "", "")
	request := claimRequest("pay", "e", 1)
	request["lease"] = "1s"
	p.call("Claim", request)
	poll.Eventually(t, "a message is signed with both secrets", func() bool { return signatures.Load() == 2 })
}
