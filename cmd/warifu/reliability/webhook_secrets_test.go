package reliability_test

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/poll"
)

const webhookToken = "token-in-the-path"

// webhookFixture is the tenant acme with a webhook whose secret has been rotated once. The store
// therefore holds three secrets: two signing secrets and the token in the URL.
type webhookFixture struct {
	*upgradeFixture
	url     string
	key     string
	secrets []string

	mu     sync.Mutex
	bodies []byte // of the accepted messages
	gone   bool   // the receiver responds with 410, which pauses the webhook
}

// newWebhookFixture's receiver fails the test if a message lacks the signature of either secret.
func newWebhookFixture(y *upgradeFixture, program string) *webhookFixture {
	tm := &webhookFixture{upgradeFixture: y}
	receiver := httptest.NewServer(http.HandlerFunc(tm.receive))
	y.t.Cleanup(receiver.Close)
	tm.url = receiver.URL + "/" + webhookToken
	for i, h := range y.hosts {
		h.set("tenant_webhook_allow_hosts", receiver.Listener.Addr().String())
		y.replace(i, program)
	}
	tm.operator().change("tenants", "create", "acme")
	tm.change("consumers", "put", "pay", "--on-lease-loss", "HOLD")
	tm.key = tm.operator().issueKey("create", "--tenant", "acme", "--scope", "claim").Secret
	tm.newSecret("set", tm.url)
	tm.newSecret("rotate-secret")
	return tm
}

func (tm *webhookFixture) receive(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	tm.mu.Lock()
	defer tm.mu.Unlock()
	for _, secret := range tm.secrets {
		key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
		mac := hmac.New(sha256.New, key)
		_, _ = fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("Webhook-Id"), r.Header.Get("Webhook-Timestamp"), body)
		if !slices.Contains(strings.Fields(r.Header.Get("Webhook-Signature")), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil))) || r.URL.Path != "/"+webhookToken {
			tm.t.Errorf("a message to %s has the wrong signature: %s", r.URL.Path, body)
		}
	}
	if tm.gone {
		w.WriteHeader(http.StatusGone)
		return
	}
	tm.bodies = append(tm.bodies, body...)
}

func (tm *webhookFixture) operator() terminal {
	return tm.cli(currentProgram, tm.servers[0], tm.adminKeyFile)
}

func (tm *webhookFixture) change(args ...string) {
	tm.t.Helper()
	tm.operator().change(append(args, "--tenant", "acme")...)
}

func (tm *webhookFixture) newSecret(args ...string) {
	tm.t.Helper()
	var put struct{ Secret string }
	tm.operator().runJSON(&put, append([]string{"webhook", "--tenant", "acme", "--reason", "a test"}, args...)...)
	tm.mu.Lock()
	defer tm.mu.Unlock()
	tm.secrets = append(tm.secrets, put.Secret)
}

func (tm *webhookFixture) deleteWebhook() {
	tm.t.Helper()
	tm.change("webhook", "delete")
	tm.mu.Lock()
	defer tm.mu.Unlock()
	tm.secrets = nil
}

func (tm *webhookFixture) awaitShown(text string) {
	tm.t.Helper()
	poll.Eventually(tm.t, "`webhook get` to show "+text, func() bool {
		shown := strings.Fields(string(tm.operator().run("webhook", "get", "--tenant", "acme")))
		return strings.Contains(strings.Join(shown, " "), text)
	})
}

// putInDoubt returns the ID of a new event whose lease is about to expire. That sends a message.
func (tm *webhookFixture) putInDoubt() string {
	tm.t.Helper()
	req := &warifuv1.ClaimRequest{Consumer: "pay", EventId: uuid.NewString(), AttemptId: uuid.NewString(), Lease: durationpb.New(time.Second)}
	_, err := tm.servers[0].clientWithKey(newKeyRef(tm.key)).Claim(tm.t.Context(), req)
	noError(tm.t, err)
	return req.GetEventId()
}

func (tm *webhookFixture) awaitMessage(event string) {
	tm.t.Helper()
	poll.Eventually(tm.t, "the message", func() bool {
		tm.mu.Lock()
		defer tm.mu.Unlock()
		return bytes.Contains(tm.bodies, []byte(event))
	})
}

// plaintextSecrets counts the secrets and URL tokens that are readable in stored data.
func (tm *webhookFixture) plaintextSecrets(data []byte) (n int) {
	for _, text := range append([]string{webhookToken}, tm.secrets...) {
		if bytes.Contains(data, []byte(text)) || bytes.Contains(data, fmt.Appendf(nil, "%x", text)) { // a dump has BYTEA in hexadecimal
			n++
		}
	}
	return n
}

// useKeys restarts a server with these key-encryption keys.
func (tm *webhookFixture) useKeys(server int, ids ...string) {
	tm.t.Helper()
	tm.hosts[server].set("seal_key_files", fmt.Sprintf("%q", tm.keyFiles(ids...)))
	tm.replace(server, currentProgram)
}

func (tm *webhookFixture) keyFiles(ids ...string) string {
	var pairs []string
	for _, id := range ids {
		file := filepath.Join(tm.home, id+".kek")
		tm.write(file, fmt.Sprintf("%x", sha256.Sum256([]byte(id))))
		pairs = append(pairs, id+"="+file)
	}
	return strings.Join(pairs, ",")
}

func (c *cluster) dump(t *testing.T) []byte {
	t.Helper()
	text, err := c.database.Run(t.Context(), nil, "pg_dump", c.url)
	noError(t, err)
	return text
}

// filesIn returns the contents of all files, except those that are deleted meanwhile.
func filesIn(t *testing.T, dir string) (all []byte) {
	t.Helper()
	noError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		data, _ := os.ReadFile(path)
		all = append(all, data...)
		return nil
	}))
	return all
}

func newUnencryptedWebhook(t *testing.T, store string, servers int) *webhookFixture {
	t.Helper()
	y := newUpgradeFixture(t, newInstallation(t, store, servers), &version{program: currentProgram})
	for _, h := range y.hosts {
		h.set("seal_key_files", `""`)
	}
	return newWebhookFixture(y, currentProgram)
}

func TestWebhookSecretsAreEncryptedOnceEveryServerHasAKey(t *testing.T) {
	t.Parallel()
	db := newEmptyDatabase(t)
	db.migrate(currentProgram)
	tm := newUnencryptedWebhook(t, db.url, 2)
	tm.useKeys(0, "old")
	tm.change("webhook", "set", tm.url)
	tm.awaitShown("encrypted at rest no")
	if n := tm.plaintextSecrets(db.dump(t)); n != 3 {
		t.Fatalf("while one server has no key, the dump has %d plaintext secrets, want 3", n)
	}
	tm.useKeys(1, "old")
	tm.awaitShown("encrypted at rest yes")
	if n := tm.plaintextSecrets(db.dump(t)); n != 0 {
		t.Errorf("the dump has %d plaintext secrets, want 0", n)
	}

	// The webhook must survive shredding the tenant's results, and a key rotation.
	tm.change("results", "shred", "--all")
	tm.operator().run("data-keys", "rewrap", "--store", db.url, "--seal-key-files", tm.keyFiles("new", "old"), "--reason", "a test")
	tm.useKeys(0, "new")
	tm.useKeys(1, "new")
	tm.awaitMessage(tm.putInDoubt())

	tm.deleteWebhook()
	tm.newSecret("set", tm.url)
	if n := tm.plaintextSecrets(db.dump(t)); n != 0 {
		t.Errorf("the dump has %d plaintext secrets of a new webhook, want 0", n)
	}
	tm.awaitMessage(tm.putInDoubt())
}

func TestEmbeddedStoreEncryptsWebhookSecretsAndCopiesThem(t *testing.T) {
	t.Parallel()
	tm := newUnencryptedWebhook(t, "", 1)
	h := tm.hosts[0]
	if n := tm.plaintextSecrets(filesIn(t, h.dataDir())); n != 3 {
		t.Fatalf("without a key, the files have %d plaintext secrets, want 3", n)
	}
	h.set("seal_key_files", tm.keyFiles("k"))
	tm.killAndStart(0, currentProgram) // its heartbeat stays, and reports no key
	tm.awaitShown("encrypted at rest yes")
	poll.Eventually(t, "the secrets to leave the files", func() bool { return tm.plaintextSecrets(filesIn(t, h.dataDir())) == 0 })

	tm.servers[0].mustStop()
	copied := filepath.Join(h.dir, "copy")
	tm.cli(currentProgram, nil, "").run("store", "copy", "--from", "pebble:"+h.dataDir(), "--to", "pebble:"+copied)
	h.set("data", copied)
	tm.servers[0] = h.start()
	tm.awaitMessage(tm.putInDoubt())
	if n := tm.plaintextSecrets(filesIn(t, h.dir)); n != 0 {
		t.Errorf("the copy has %d plaintext secrets, want 0", n)
	}
}

func TestWebhookMessagesWaitForAMissingKey(t *testing.T) {
	t.Parallel()
	tm := newUnencryptedWebhook(t, "", 1)
	tm.useKeys(0, "k")
	tm.awaitShown("encrypted at rest yes")
	tm.useKeys(0)
	event := tm.putInDoubt()
	tm.awaitShown(`: cannot decrypt the webhook: the key "k"`) // the cause of failed deliveries
	for _, args := range [][]string{{"export"}, {"webhook", "test", "--tenant", "acme"}, {"webhook", "rotate-secret", "--tenant", "acme", "--reason", "a test"}} {
		tm.operator().mustFail(`the key "k"`, args...)
	}
	tm.useKeys(0, "k")
	tm.awaitMessage(event)

	tm.useKeys(0, "other") // the key is lost
	event = tm.putInDoubt()
	tm.deleteWebhook()
	tm.newSecret("set", tm.url)
	tm.awaitMessage(event)
}

func TestWebhookResumeSendsWhatWaitedDuringThePause(t *testing.T) {
	t.Parallel()
	tm := newUnencryptedWebhook(t, "", 1)
	setGone := func(gone bool) {
		tm.mu.Lock()
		defer tm.mu.Unlock()
		tm.gone = gone
	}
	setGone(true)
	event := tm.putInDoubt()
	tm.awaitShown("paused since")
	setGone(false)
	tm.useKeys(0, "k") // neither a restart nor encryption ends the pause
	tm.awaitShown("encrypted at rest yes")
	tm.awaitShown("paused since")
	tm.change("webhook", "resume")
	tm.awaitMessage(event)
	tm.awaitShown("no failures pending 0")
	if audit := tm.operator().run("audit", "list", "--tenant", "acme"); !bytes.Contains(audit, []byte("webhook.resume")) {
		t.Errorf("the audit log lacks webhook.resume:\n%s", audit)
	}
}

// webhooksInPlaintext is the last release that cannot decrypt a webhook.
const webhooksInPlaintext = "f9059ba2"

func TestUpgradeEncryptsWebhooksAfterTheLastEarlierServer(t *testing.T) {
	t.Parallel()
	old := mustBuild(t, webhooksInPlaintext)
	db := newEmptyDatabase(t)
	db.migrate(currentProgram)
	tm := newWebhookFixture(newUpgradeFixture(t, newInstallation(t, db.url, 2), old), old.program)

	tm.replace(0, currentProgram) // the earlier server now delivers
	tm.change("webhook", "set", tm.url)
	tm.awaitMessage(tm.putInDoubt())
	if n := tm.plaintextSecrets(db.dump(t)); n != 3 {
		t.Fatalf("while an earlier server runs, the dump has %d plaintext secrets, want 3", n)
	}
	tm.replace(1, currentProgram)
	tm.awaitShown("encrypted at rest yes")
	if n := tm.plaintextSecrets(db.dump(t)); n != 0 {
		t.Errorf("the dump has %d plaintext secrets, want 0", n)
	}

	// After a rollback, the earlier release sends nothing, and keeps the secrets when it writes the row.
	tm.replace(0, old.program)
	tm.replace(1, old.program)
	event := tm.putInDoubt()
	tm.awaitShown("failing since")
	tm.operator().change("tenants", "suspend", "acme")
	tm.operator().change("tenants", "resume", "acme")
	tm.replace(0, currentProgram)
	tm.replace(1, currentProgram)
	tm.awaitMessage(event)
}
