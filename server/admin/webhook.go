package admin

import (
	"cmp"
	"context"
	"net/url"
	"strings"
	"sync"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/settingrisk"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	webhookURLBytesMax = 2048
	// secretOverlap is how long a rotated secret still signs messages.
	secretOverlap = 24 * time.Hour
)

var (
	errNoWebhook     = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "the tenant has no webhook")
	errWebhookPrefix = fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED,
		"a webhook receives the claims of all consumers, so a key with a consumer prefix cannot manage it")
	errWebhookTesting = fault.New(warifuv1.Reason_REASON_PRECONDITION, "another test of this webhook is waiting for the receiver; retry when it has ended")
)

type webhookService struct {
	*Admin
	testing sync.Map // the IDs of the tenants whose test message is in flight
}

func (s *webhookService) caller(ctx context.Context, tenant string) (*caller, error) {
	actor, err := s.tenantCaller(ctx, tenant)
	if err == nil && actor.call.Principal.ConsumerPrefix != "" {
		return nil, errWebhookPrefix
	}
	return actor, err
}

func receiverOf(t *registry.Tenant) *doubt.Receiver {
	return &doubt.Receiver{Tenant: t.ID, Name: t.Name, Webhook: *t.Webhook}
}

// GetWebhook returns the tenant's webhook and the state of its deliveries. It succeeds without the
// encryption key, because deleting the webhook takes its version.
func (s *webhookService) GetWebhook(ctx context.Context, m *warifuv1.GetWebhookRequest) (*warifuv1.GetWebhookResponse, error) {
	actor, err := s.caller(ctx, m.GetTenant())
	if err != nil || actor.tenant.Webhook == nil {
		return &warifuv1.GetWebhookResponse{}, err
	}
	status, err := doubt.ReadStatus(ctx, s.cfg.Registry, receiverOf(actor.tenant))
	if err != nil {
		return nil, readFault(err)
	}
	res := &warifuv1.GetWebhookResponse{Webhook: s.webhookMessage(s.view(ctx, actor.tenant))}
	if status.CheckedAt != 0 {
		res.Status = &warifuv1.WebhookStatus{
			Pending: status.Pending, CheckedAt: optionalTimestamp(status.CheckedAt), DeliveredAt: optionalTimestamp(status.DeliveredAt),
			FailingSince: optionalTimestamp(status.FailingSince), Error: status.Error, PausedAt: optionalTimestamp(status.PausedAt),
		}
	}
	return res, nil
}

// PutWebhook creates or updates the tenant's webhook. Its new version ends a pause.
func (s *webhookService) PutWebhook(ctx context.Context, m *warifuv1.PutWebhookRequest) (*warifuv1.PutWebhookResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	actor, err := s.caller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	old := s.view(ctx, actor.tenant)
	if actor.tenant.Change == actor.changeID(m) { // a retry
		return &warifuv1.PutWebhookResponse{Webhook: s.webhookMessage(old)}, nil
	}
	if err := cmp.Or(actor.checkCanCreate(0, 1, "webhooks"), old.usable()); err != nil {
		return nil, err
	}
	next, secret := nextWebhook(old.Webhook, actor.tenant.Version+1, m, s.cfg.Clock())
	if err := s.checkURL(ctx, actor, old.Webhook, next); err != nil {
		return nil, err
	}
	action, err := s.putAction(ctx, actor, old.Webhook, next)
	if err != nil {
		return nil, err
	}
	saved, err := s.replaceWebhook(ctx, actor, action, m, old, next)
	if err != nil {
		return nil, err
	}
	if m.GetChange().GetDryRun() {
		secret = ""
	}
	after := s.webhookMessage(saved)
	return &warifuv1.PutWebhookResponse{Webhook: after, Secret: secret, Warnings: settingrisk.Webhook(s.webhookMessage(old), after)}, nil
}

// putAction names a PutWebhook call in the audit log.
func (s *webhookService) putAction(ctx context.Context, actor *caller, old, next *registry.Webhook) (string, error) {
	switch {
	case old != nil && old.Secret != next.Secret:
		return "webhook.rotate", nil
	case old == nil || old.URL != next.URL || old.OmitEventIDs != next.OmitEventIDs:
		return "webhook.put", nil
	}
	status, err := doubt.ReadStatus(ctx, s.cfg.Registry, receiverOf(actor.tenant))
	if err != nil {
		return "", readFault(err)
	}
	if status.PausedAt != 0 {
		return "webhook.resume", nil
	}
	return "webhook.put", nil
}

// nextWebhook returns the webhook that m asks for, and its secret if that is new.
func nextWebhook(old *registry.Webhook, version int64, m *warifuv1.PutWebhookRequest, now time.Time) (w *registry.Webhook, secret string) {
	next := registry.Webhook{ID: registry.NewID()}
	if old != nil {
		next = *old
	}
	next.Version, next.URL, next.OmitEventIDs = version, m.GetUrl(), m.GetOmitEventIds()
	if old != nil && m.GetRotateSecret() {
		next.Previous, next.PreviousUntil = next.Secret, claim.FromTime(now.Add(secretOverlap))
	}
	if old == nil || m.GetRotateSecret() {
		secret = webhook.NewSecretText()
		next.Secret = secret
	}
	return &next, secret
}

// checkURL applies the address checks to a new URL. An unchanged one is not checked, so that a
// tenant can rotate its secret while the receiver's host is down.
func (s *webhookService) checkURL(ctx context.Context, actor *caller, old, w *registry.Webhook) error {
	if old != nil && old.URL == w.URL {
		return nil
	}
	if len(w.URL) > webhookURLBytesMax {
		return fault.Invalid("url", "at most 2048 bytes")
	}
	sender, err := s.cfg.Webhooks.Sender(w, s.cfg.Clock)
	if err == nil {
		actor.call.ReleaseSlot() // the tenant's name server may be slow
		err = sender.CheckAddress(ctx)
	}
	if err != nil {
		return fault.InvalidBecause("url", "is refused: "+strings.TrimPrefix(doubt.DescribeFailure(err), "webhook: "))
	}
	return nil
}

// DeleteWebhook deletes the tenant's webhook.
func (s *webhookService) DeleteWebhook(ctx context.Context, m *warifuv1.DeleteWebhookRequest) (*warifuv1.DeleteWebhookResponse, error) {
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	actor, err := s.caller(ctx, m.GetTenant())
	switch {
	case err != nil:
	case actor.tenant.Change == actor.changeID(m): // a retry
	case actor.tenant.Webhook == nil:
		err = errNoWebhook
	default:
		_, err = s.replaceWebhook(ctx, actor, "webhook.delete", m, s.view(ctx, actor.tenant), nil)
	}
	return &warifuv1.DeleteWebhookResponse{}, err
}

// replaceWebhook stores next, which may be nil, in the tenant's row.
func (s *webhookService) replaceWebhook(ctx context.Context, actor *caller, action string, m changeRequest, old webhookView, next *registry.Webhook) (webhookView, error) {
	if err := checkVersion(m.GetChange(), s.webhookMessage(old).GetVersion()); err != nil {
		return webhookView{}, err
	}
	stored, err := s.storedForm(ctx, actor.tenant, next)
	if err != nil {
		return webhookView{}, readFault(err)
	}
	saved := webhookView{Webhook: next, encrypted: !stored.HasPlaintext()}
	if m.GetChange().GetDryRun() {
		return saved, nil
	}
	row := *actor.tenant
	row.Webhook = stored
	entry := actor.auditEntry(action, row.Name, m.GetChange(), s.auditedWebhook(old), s.auditedWebhook(saved))
	change := registry.Change{ID: actor.changeID(m), Tenants: []registry.Write[registry.Tenant]{registry.Put(row)}, Audit: []registry.AuditEntry{entry}}
	if err := s.apply(ctx, change); err != nil {
		return webhookView{}, writeFault(err)
	}
	return saved, nil
}

// TestWebhook sends a test message and reports how the receiver responded.
func (s *webhookService) TestWebhook(ctx context.Context, m *warifuv1.TestWebhookRequest) (*warifuv1.TestWebhookResponse, error) {
	actor, err := s.caller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	if actor.tenant.Webhook == nil {
		return nil, errNoWebhook
	}
	plain := s.view(ctx, actor.tenant)
	if err := plain.usable(); err != nil {
		return nil, err
	}
	if _, busy := s.testing.LoadOrStore(actor.tenant.ID, nil); busy {
		return nil, errWebhookTesting
	}
	defer s.testing.Delete(actor.tenant.ID)
	actor.call.ReleaseSlot()
	receiver := &doubt.Receiver{Tenant: actor.tenant.ID, Name: actor.tenant.Name, Webhook: *plain.Webhook}
	if err := s.cfg.Webhooks.SendTest(ctx, receiver, s.cfg.Clock); err != nil {
		return &warifuv1.TestWebhookResponse{Error: doubt.DescribeFailure(err)}, nil
	}
	return &warifuv1.TestWebhookResponse{Delivered: true}, nil
}

func (s *webhookService) webhookMessage(w webhookView) *warifuv1.Webhook {
	if w.Webhook == nil {
		return nil
	}
	m := &warifuv1.Webhook{Url: w.URL, OmitEventIds: w.OmitEventIDs, Version: w.Version, Encrypted: w.encrypted}
	if w.err != nil {
		m.DecryptionError = w.err.Error()
	}
	if claim.FromTime(s.cfg.Clock()) < w.PreviousUntil {
		m.PreviousSecretExpiresAt = optionalTimestamp(w.PreviousUntil)
	}
	return m
}

// auditedWebhook keeps only the origin of the URL. The rest may be a secret, and the log is permanent.
func (s *webhookService) auditedWebhook(w webhookView) *warifuv1.Webhook {
	m := s.webhookMessage(w)
	if m != nil {
		m.Url = ""
		if u, err := url.Parse(w.URL); err == nil && u.Host != "" {
			m.Url = u.Scheme + "://" + u.Host
		}
	}
	return m
}
