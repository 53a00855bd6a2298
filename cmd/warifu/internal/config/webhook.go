package config

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/retention/webhook"
)

// webhookConfig holds the settings for notifications about in-doubt claims.
type webhookConfig struct {
	WebhookURL      string `yaml:"webhook_url"`
	WebhookSecrets  string `yaml:"webhook_secret_file"`
	WebhookAllow    string `yaml:"webhook_allow_hosts"`
	WebhookEventIDs bool   `yaml:"webhook_include_event_ids"`

	TenantWebhookAllow string `yaml:"tenant_webhook_allow_hosts"`
}

// validateWebhook does not read the secret file, because store maintenance commands load the same
// configuration, possibly on a machine without that file.
func (c *Config) validateWebhook() error {
	switch {
	case c.WebhookURL == "" && (c.WebhookSecrets != "" || c.WebhookAllow != "" || c.WebhookEventIDs):
		return errors.New("webhook_url: is required when other webhook settings are set")
	case c.WebhookURL != "" && c.WebhookSecrets == "":
		return errors.New("webhook_secret_file: is required when webhook_url is set, because every message is signed")
	}
	if err := (&webhook.Config{Allow: c.TenantWebhookHosts(), Tenant: true}).CheckAllow(); err != nil {
		return fmt.Errorf("tenant_webhook_allow_hosts: %w", err)
	}
	return nil
}

// Webhook returns the webhook sender, or nil if none is configured.
func (c *Config) Webhook(sys *system.System) (*webhook.Sender, error) {
	if c.WebhookURL == "" {
		return nil, nil
	}
	text, err := readPrivateFile(c.WebhookSecrets)
	if err != nil {
		return nil, fmt.Errorf("webhook_secret_file: %w", err)
	}
	secrets, err := webhook.ParseSecrets(string(text))
	if err != nil {
		return nil, fmt.Errorf("webhook_secret_file: %s: %w", c.WebhookSecrets, err)
	}
	return webhook.New(webhook.Config{URL: c.WebhookURL, Secrets: secrets, Allow: hostList(c.WebhookAllow), Clock: sys.Now})
}

// TenantWebhookHosts returns the private hosts that the tenants' webhooks may reach.
func (c *Config) TenantWebhookHosts() []string { return hostList(c.TenantWebhookAllow) }

func hostList(text string) (hosts []string) {
	for name := range strings.SplitSeq(text, ",") {
		if name = strings.TrimSpace(name); name != "" {
			hosts = append(hosts, name)
		}
	}
	return hosts
}

// maskWebhook keeps only a URL's scheme and host, since the rest may contain a secret.
func maskWebhook(raw string) string {
	u, err := url.Parse(raw)
	switch {
	case raw == "":
		return ""
	case err != nil || u.Host == "":
		return output.MaskedSecret
	case u.Path == "" && u.RawQuery == "" && u.User == nil:
		return raw
	}
	return u.Scheme + "://" + u.Host + "/" + output.MaskedSecret
}
