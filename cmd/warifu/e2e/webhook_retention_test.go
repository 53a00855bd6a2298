package e2e

import (
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// A webhook preset warns if a declared retention or the server's limit is shorter than the sender
// retries. The command in that warning must fix it and keep the rest of the policy.
func TestSuggestedCommandFixesAWebhookRetentionWarning(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	server := f.startDev("--undeclared-window-max", "1d")
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	policy := func(consumer string) warifu.Policy {
		client, err := warifu.New(server.url, warifu.WithAPIKey(server.key)) // a new client has no cached policy
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = client.Close() }()
		p, err := client.Policy(t.Context(), consumer)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	f.warifu("consumers", "put", "held", "--on-lease-loss", "HOLD", "--retention", "30h", "--reason", "test", "--yes").Want(t, 0, "", "")
	poll.Eventually(t, "the consumer is declared", func() bool { return policy("held").Declared })
	preset := idemhttp.StripeWebhook("secret")
	for _, consumer := range []string{"undeclared", "held"} {
		warning := preset.CheckRetention(policy(consumer))
		if warning == nil {
			t.Fatalf("%s: CheckRetention = nil, want a warning", consumer)
		}
		_, command, _ := strings.Cut(warning.Error(), "run: warifu ")
		f.warifu(strings.Fields(command)...).Want(t, 0, "", "")
		poll.Eventually(t, "the warning ends", func() bool { return preset.CheckRetention(policy(consumer)) == nil })
	}
	if !policy("held").Hold {
		t.Error("the command dropped HOLD")
	}
}
