package doubt

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// TestEventType is the type of the message with which a tenant tests its webhook.
const TestEventType = "webhook.test"

// Receiver is a tenant that has a webhook.
type Receiver struct {
	Tenant  claim.TenantID
	Name    string
	Webhook registry.Webhook
}

// WebhookOpener decrypts the tenants' webhooks. sealed.Ring implements it.
type WebhookOpener interface {
	// OpenWebhook returns a copy with the URL and the secrets in plaintext.
	OpenWebhook(ctx context.Context, tenant claim.TenantID, w *registry.Webhook) (*registry.Webhook, error)
}

// OpenWebhook decrypts w if it is encrypted. opener is nil without encryption at rest. The error can
// be shown to the tenant.
func OpenWebhook(ctx context.Context, opener WebhookOpener, tenant claim.TenantID, w *registry.Webhook) (*registry.Webhook, error) {
	switch needed := w.KEKs(); {
	case len(needed) == 0:
		return w, nil
	case opener == nil:
		return nil, fmt.Errorf("cannot decrypt the webhook: the key %q is not in the server's seal_key_files", needed[0])
	}
	return opener.OpenWebhook(ctx, tenant, w)
}

// Network connects to the tenants' webhooks. The zero value reaches only public addresses. The
// fields are those of webhook.Config.
type Network struct {
	Allow   []string
	Resolve func(ctx context.Context, network, host string) ([]netip.Addr, error)
	Dial    func(ctx context.Context, network, address string) (net.Conn, error)
}

// Sender returns a sender for w, which must be decrypted. It signs with the secrets that are valid now.
func (n *Network) Sender(w *registry.Webhook, clock func() time.Time) (*webhook.Sender, error) {
	text := w.Secret
	if claim.FromTime(clock()) < w.PreviousUntil {
		text += "\n" + w.Previous
	}
	secrets, err := webhook.ParseSecrets(text)
	if err != nil {
		return nil, err
	}
	return webhook.New(webhook.Config{URL: w.URL, Secrets: secrets, Tenant: true, Allow: n.Allow, Resolve: n.Resolve, Dial: n.Dial, Clock: clock})
}

// SendTest makes one attempt to deliver a message of TestEventType.
func (n *Network) SendTest(ctx context.Context, r *Receiver, clock func() time.Time) error {
	sender, err := n.Sender(&r.Webhook, clock)
	if err != nil {
		return err
	}
	defer sender.CloseIdle()
	body := fmt.Appendf(nil, `{"type":%q,"timestamp":%q,"data":{"tenant":%q}}`, TestEventType, clock().UTC().Format(time.RFC3339), r.Name)
	return sender.Send(ctx, webhook.Message{ID: "test_" + registry.NewID().String(), Body: body})
}

// DescribeFailure explains to a tenant why its webhook cannot be reached. It omits the addresses of
// the server and its resolver, which network errors quote.
func DescribeFailure(err error) string {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		if dns.IsNotFound {
			return "the host name does not exist"
		}
		return "cannot look up the host name"
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return "cannot reach the receiver: " + op.Err.Error()
	}
	return err.Error()
}
