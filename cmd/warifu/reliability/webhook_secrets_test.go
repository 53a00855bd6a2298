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
	"uuid"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/poll"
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
func newWebhookFixture(inst *upgradeFixture, program string) *webhookFixture {
	hook := &webhookFixture{upgradeFixture: inst}
	receiver := httptest.NewServer(http.HandlerFunc(hook.receive))
	inst.t.Cleanup(receiver.Close)
	hook.url = receiver.URL + "/" + webhookToken
	for i, h := range inst.hosts {
		h.set("tenant_webhook_allow_hosts", receiver.Listener.Addr().String())
		inst.replace(i, program)
	}
	hook.operator().change("tenants", "create", "acme")
	hook.change("consumers", "put", "pay", "--on-lease-loss", "HOLD")
	hook.key = hook.operator().issueKey("create", "--tenant", "acme", "--scope", "claim").Secret
	hook.newSecret("set", hook.url)
	hook.newSecret("rotate-secret")
	return hook
}

func (hook *webhookFixture) receive(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	hook.mu.Lock()
	defer hook.mu.Unlock()
	for _, secret := range hook.secrets {
		key, _ := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
		mac := hmac.New(sha256.New, key)
		_, _ = fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("Webhook-Id"), r.Header.Get("Webhook-Timestamp"), body)
		if !slices.Contains(strings.Fields(r.Header.Get("Webhook-Signature")), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil))) || r.URL.Path != "/"+webhookToken {
			hook.t.Errorf("a message to %s has the wrong signature: %s", r.URL.Path, body)
		}
	}
	if hook.gone {
		w.WriteHeader(http.StatusGone)
		return
	}
	hook.bodies = append(hook.bodies, body...)
}

func (hook *webhookFixture) operator() terminal {
	return hook.cli(currentProgram, hook.servers[0], hook.adminKeyFile)
}

func (hook *webhookFixture) change(args ...string) {
	hook.t.Helper()
	hook.operator().change(append(args, "--tenant", "acme")...)
}

func (hook *webhookFixture) newSecret(args ...string) {
	hook.t.Helper()
	var put struct{ Secret string }
	hook.operator().runJSON(&put, append([]string{"webhook", "--tenant", "acme", "--reason", "a test"}, args...)...)
	hook.mu.Lock()
	defer hook.mu.Unlock()
	hook.secrets = append(hook.secrets, put.Secret)
}

func (hook *webhookFixture) deleteWebhook() {
	hook.t.Helper()
	hook.change("webhook", "delete")
	hook.mu.Lock()
	defer hook.mu.Unlock()
	hook.secrets = nil
}

func (hook *webhookFixture) awaitShown(text string) {
	hook.t.Helper()
	poll.Eventually(hook.t, "`webhook get` to show "+text, func() bool {
		shown := strings.Fields(string(hook.operator().run("webhook", "get", "--tenant", "acme")))
		return strings.Contains(strings.Join(shown, " "), text)
	})
}

// putInDoubt claims a new event with a lease of a second, and returns its ID. When the lease expires
// without a completion, the server sends a webhook message about the event.
func (hook *webhookFixture) putInDoubt() string {
	hook.t.Helper()
	req := &warifuv1.ClaimRequest{Consumer: "pay", EventId: uuid.New().String(), AttemptId: uuid.New().String(), Lease: durationpb.New(time.Second)}
	_, err := hook.servers[0].clientWithKey(newKeyRef(hook.key)).Claim(hook.t.Context(), req)
	noError(hook.t, err)
	return req.GetEventId()
}

func (hook *webhookFixture) awaitMessage(event string) {
	hook.t.Helper()
	poll.Eventually(hook.t, "the message", func() bool {
		hook.mu.Lock()
		defer hook.mu.Unlock()
		return bytes.Contains(hook.bodies, []byte(event))
	})
}

// plaintextSecrets counts the secrets and URL tokens that are readable in stored data.
func (hook *webhookFixture) plaintextSecrets(data []byte) (n int) {
	for _, text := range append([]string{webhookToken}, hook.secrets...) {
		if bytes.Contains(data, []byte(text)) || bytes.Contains(data, fmt.Appendf(nil, "%x", text)) { // a dump has BYTEA in hexadecimal
			n++
		}
	}
	return n
}

// useKeys restarts a server with these key-encryption keys.
func (hook *webhookFixture) useKeys(server int, ids ...string) {
	hook.t.Helper()
	hook.hosts[server].set("seal_key_files", fmt.Sprintf("%q", hook.keyFiles(ids...)))
	hook.replace(server, currentProgram)
}

func (hook *webhookFixture) keyFiles(ids ...string) string {
	var pairs []string
	for _, id := range ids {
		file := filepath.Join(hook.home, id+".kek")
		hook.write(file, fmt.Sprintf("%x", sha256.Sum256([]byte(id))))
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
	inst := newUpgradeFixture(t, newInstallation(t, store, servers), &version{program: currentProgram})
	for _, h := range inst.hosts {
		h.set("seal_key_files", `""`)
	}
	return newWebhookFixture(inst, currentProgram)
}

func TestWebhookSecretsAreEncryptedOnceEveryServerHasAKey(t *testing.T) {
	t.Parallel()
	db := newEmptyDatabase(t)
	db.migrate(currentProgram)
	hook := newUnencryptedWebhook(t, db.url, 2)
	hook.useKeys(0, "old")
	hook.change("webhook", "set", hook.url)
	hook.awaitShown("encrypted at rest no")
	if n := hook.plaintextSecrets(db.dump(t)); n != 3 {
		t.Fatalf("while one server has no key, the dump has %d plaintext secrets, want 3", n)
	}
	hook.useKeys(1, "old")
	hook.awaitShown("encrypted at rest yes")
	if n := hook.plaintextSecrets(db.dump(t)); n != 0 {
		t.Errorf("the dump has %d plaintext secrets, want 0", n)
	}

	// The webhook must survive shredding the tenant's results, and a key rotation.
	hook.change("results", "shred", "--all")
	hook.operator().run("data-keys", "rewrap", "--store", db.url, "--seal-key-files", hook.keyFiles("new", "old"), "--reason", "a test")
	hook.useKeys(0, "new")
	hook.useKeys(1, "new")
	hook.awaitMessage(hook.putInDoubt())

	hook.deleteWebhook()
	hook.newSecret("set", hook.url)
	if n := hook.plaintextSecrets(db.dump(t)); n != 0 {
		t.Errorf("the dump has %d plaintext secrets of a new webhook, want 0", n)
	}
	hook.awaitMessage(hook.putInDoubt())
}

func TestEmbeddedStoreEncryptsWebhookSecretsAndCopiesThem(t *testing.T) {
	t.Parallel()
	hook := newUnencryptedWebhook(t, "", 1)
	h := hook.hosts[0]
	if n := hook.plaintextSecrets(filesIn(t, h.dataDir())); n != 3 {
		t.Fatalf("without a key, the files have %d plaintext secrets, want 3", n)
	}
	h.set("seal_key_files", hook.keyFiles("k"))
	hook.killAndStart(0, currentProgram) // the killed process, which had no key, is still listed as a server
	hook.awaitShown("encrypted at rest yes")
	poll.Eventually(t, "the secrets to leave the files", func() bool { return hook.plaintextSecrets(filesIn(t, h.dataDir())) == 0 })

	hook.servers[0].mustStop()
	copied := filepath.Join(h.dir, "copy")
	hook.cli(currentProgram, nil, "").run("store", "copy", "--from", "pebble:"+h.dataDir(), "--to", "pebble:"+copied)
	h.set("data", copied)
	hook.servers[0] = h.start()
	hook.awaitMessage(hook.putInDoubt())
	if n := hook.plaintextSecrets(filesIn(t, h.dir)); n != 0 {
		t.Errorf("the copy has %d plaintext secrets, want 0", n)
	}
}

func TestWebhookMessagesWaitForAMissingKey(t *testing.T) {
	t.Parallel()
	hook := newUnencryptedWebhook(t, "", 1)
	hook.useKeys(0, "k")
	hook.awaitShown("encrypted at rest yes")
	hook.useKeys(0)
	event := hook.putInDoubt()
	hook.awaitShown(`: cannot decrypt the webhook: the key "k"`) // the cause of failed deliveries
	for _, args := range [][]string{{"export"}, {"webhook", "test", "--tenant", "acme"}, {"webhook", "rotate-secret", "--tenant", "acme", "--reason", "a test"}} {
		hook.operator().mustFail(`the key "k"`, args...)
	}
	hook.useKeys(0, "k")
	hook.awaitMessage(event)

	hook.useKeys(0, "other") // the key is lost
	event = hook.putInDoubt()
	hook.deleteWebhook()
	hook.newSecret("set", hook.url)
	hook.awaitMessage(event)
}

func TestWebhookResumeSendsWhatWaitedDuringThePause(t *testing.T) {
	t.Parallel()
	hook := newUnencryptedWebhook(t, "", 1)
	setGone := func(gone bool) {
		hook.mu.Lock()
		defer hook.mu.Unlock()
		hook.gone = gone
	}
	setGone(true)
	event := hook.putInDoubt()
	hook.awaitShown("paused since")
	setGone(false)
	hook.useKeys(0, "k") // neither a restart nor encryption ends the pause
	hook.awaitShown("encrypted at rest yes")
	hook.awaitShown("paused since")
	hook.change("webhook", "resume")
	hook.awaitMessage(event)
	hook.awaitShown("no failures pending 0")
	if audit := hook.operator().run("audit", "list", "--tenant", "acme"); !bytes.Contains(audit, []byte("webhook.resume")) {
		t.Errorf("the audit log lacks webhook.resume:\n%s", audit)
	}
}

// The receiver checks the token in the URL and both signatures, so a message shows that all three
// secrets were decrypted.
func TestUpgradeDecryptsTheWebhooksOfARelease(t *testing.T) {
	t.Parallel()
	forEachVersion(t, sinceEncryptedWebhooks, func(t *testing.T, old *version) { //nolint:thelper // a subtest
		db := newEmptyDatabase(t)
		db.migrate(old.program)
		for name, store := range map[string]string{"embedded": "", "postgres": db.url} {
			t.Run(name, func(t *testing.T) {
				hook := newWebhookFixture(newUpgradeFixture(t, newInstallation(t, store, 1), old), old.program)
				hook.awaitShown("encrypted at rest yes")
				if store != "" {
					db.migrate(currentProgram)
				}
				hook.replace(0, currentProgram)
				hook.awaitMessage(hook.putInDoubt())
			})
		}
	})
}
