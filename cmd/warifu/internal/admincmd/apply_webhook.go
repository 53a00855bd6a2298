package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/settingrisk"
)

// declaredWebhook is a tenant's webhook in the file. The zero value declares that it has none.
type declaredWebhook struct {
	URL          string `yaml:"url"`
	OmitEventIDs bool   `yaml:"omit_event_ids"`
}

func declaredWebhookOf(w *warifuv1.Webhook) declaredWebhook {
	return declaredWebhook{URL: w.GetUrl(), OmitEventIDs: w.GetOmitEventIds()}
}

// webhook returns a tenant's webhook, or nil if it has none.
func (e *exporter) webhook(ctx context.Context, tenant string) (*declaredWebhook, error) {
	found, err := client.Call(ctx, &e.client, e.webhookAPI.GetWebhook, &warifuv1.GetWebhookRequest{Tenant: tenant})
	if cause := found.GetWebhook().GetDecryptionError(); cause != "" {
		return nil, exit.With(exit.Precondition, fmt.Errorf("tenant %q: %s", tenant, output.Plain(cause)))
	}
	if found.GetWebhook() != nil {
		return new(declaredWebhookOf(found.GetWebhook())), nil
	}
	return nil, err
}

// compareWebhook returns the step, if any, that makes a tenant's webhook match the file.
func (a *applier) compareWebhook(ctx context.Context, tenant string, exists bool, wanted *declaredWebhook, prune bool) ([]*step, error) {
	if wanted == nil {
		return nil, nil
	}
	if wanted.URL == "" && wanted.OmitEventIDs {
		return nil, exit.Usagef("--file: a webhook needs a url")
	}
	var stored *warifuv1.Webhook
	if exists {
		found, err := client.Call(ctx, &a.client, a.webhookAPI.GetWebhook, &warifuv1.GetWebhookRequest{Tenant: tenant})
		if err != nil {
			return nil, err
		}
		stored = found.GetWebhook()
	}
	switch before := declaredWebhookOf(stored); {
	case before == *wanted:
		return nil, nil
	case wanted.URL != "":
		return []*step{a.putWebhookStep(tenant, stored, wanted)}, nil
	}
	s := a.deleteWebhookStep(tenant, stored)
	if !prune {
		output.Row(a.sys.Stderr, s.name()+" is not in the file and still gets messages; pass --prune to delete it")
		return nil, nil
	}
	return []*step{s}, nil
}

func (a *applier) putWebhookStep(tenant string, stored *warifuv1.Webhook, wanted *declaredWebhook) *step {
	s := &step{Action: stepUpdate, Tenant: tenant, Webhook: true, changeID: uuid.New().String(), version: stored.GetVersion()}
	if stored == nil {
		s.Action = stepCreate
	}
	if stored.GetUrl() != wanted.URL {
		s.Fields = append(s.Fields, fieldChange{Field: "url", Before: output.OrDash(maskURL(stored.GetUrl())), After: maskURL(wanted.URL)})
	}
	s.Fields = appendIfChanged(s.Fields, "omit_event_ids", strconv.FormatBool(stored.GetOmitEventIds()), strconv.FormatBool(wanted.OmitEventIDs))
	s.warnings = settingrisk.Webhook(stored, &warifuv1.Webhook{Url: wanted.URL, OmitEventIds: wanted.OmitEventIDs})
	put := bindRequest(a, s, a.webhookAPI.PutWebhook, &warifuv1.PutWebhookRequest{Tenant: tenant, Url: wanted.URL, OmitEventIds: wanted.OmitEventIDs})
	s.send = func(ctx context.Context, c *warifuv1.Change) (*warifuv1.Consequence, error) {
		res, err := put(ctx, c)
		if err != nil || c.GetDryRun() || stored != nil {
			return nil, err
		}
		return nil, a.saveWebhookSecret(ctx, s, res)
	}
	return s
}

// maskURL hides what follows the host, because it may be a secret and the plan often goes to a CI log.
func maskURL(raw string) string {
	u, err := url.Parse(raw)
	switch {
	case raw == "":
		return ""
	case err != nil || u.Host == "":
		return output.MaskedSecret
	}
	return u.Scheme + "://" + u.Host + "/" + output.MaskedSecret
}

// saveWebhookSecret writes a new webhook's secret to a file. If the secret is lost, it deletes the
// webhook, so that the next run creates one that the receiver can verify.
func (a *applier) saveWebhookSecret(ctx context.Context, s *step, created *warifuv1.PutWebhookResponse) error {
	name := strings.TrimPrefix(fmt.Sprintf("%s.webhook.%d.secret", s.Tenant, created.GetWebhook().GetVersion()), ".")
	s.File = filepath.Join(a.keyDir, filepath.Base(name))
	err := errors.New("the response with the webhook's secret was lost")
	if created.GetSecret() != "" {
		err = system.WriteSecretFile(s.File, created.GetSecret())
	}
	if errors.Is(err, fs.ErrExist) { // another installation, or a restored store, had the same version
		s.File = strings.TrimSuffix(s.File, ".secret") + "-" + s.changeID[:8] + ".secret"
		err = system.WriteSecretFile(s.File, created.GetSecret())
	}
	if err == nil {
		return nil
	}
	undo := a.deleteWebhookStep(s.Tenant, created.GetWebhook())
	if _, failed := undo.send(ctx, a.changeOf(undo, false)); failed != nil {
		return errors.Join(err, fmt.Errorf("deleting the webhook failed; get a new secret with 'warifu webhook rotate-secret': %w", failed))
	}
	return fmt.Errorf("%w; the new webhook was deleted", err)
}

func (a *applier) deleteWebhookStep(tenant string, stored *warifuv1.Webhook) *step {
	s := &step{
		Action: stepDelete, Tenant: tenant, Webhook: true, changeID: uuid.New().String(), version: stored.GetVersion(),
		warnings: []string{"the tenant will get no messages about its claims in doubt"},
	}
	setRequest(a, s, a.webhookAPI.DeleteWebhook, &warifuv1.DeleteWebhookRequest{Tenant: tenant})
	return s
}
