package e2e

import (
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestApplyUpdatesAWebhookThatIsEncryptedAtRest(t *testing.T) {
	t.Parallel()
	s := &applyFixture{workDir: newWorkDir(t)}
	kek := s.write("a.key", kekText(1)) // the key-encryption key, which turns on encryption at rest
	server := s.startDev("--seal-key-files", "a="+kek, "--tenant-webhook-allow-hosts", "127.0.0.1")
	s.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+s.path(operatorKeyFile))
	// The first file creates the webhook, and the second changes its URL.
	for _, path := range []string{"first", "second"} {
		s.apply("tenants: [{name: shop, webhook: {url: 'http://127.0.0.1:1/"+path+"'}}]", "--keys", s.path("keys"), "--yes").Want(t, exit.OK, "applied", "")
	}
}
