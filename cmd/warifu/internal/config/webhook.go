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

// webhookConfig is who is told of claims that are in doubt.
type webhookConfig struct {
	WebhookURL      string `koanf:"webhook_url"`
	WebhookSecrets  string `koanf:"webhook_secret_file"`
	WebhookAllow    string `koanf:"webhook_allow_hosts"`
	WebhookEventIDs bool   `koanf:"webhook_include_event_ids"`
}

var webhookSettings = []Setting{
	{"webhook_url", "where claims that come to be in doubt are told of by POST: https, or http on this machine; empty: nowhere", "", ""},
	{"webhook_secret_file", "file with the secrets that sign these messages, whsec_ and base64 of 24-64 bytes, one on each line; of two, while they are changed, both sign", "", ""},
	{"webhook_allow_hosts", "names of hosts, separated by commas, that may lead to private networks; others are refused there", "", ""},
	{"webhook_include_event_ids", "true: messages hold event IDs, which may be about persons, and not only their hashes", "false", "false"},
}

// validateWebhook checks what can be checked without files: commands that look after
// a store run with the same configuration, perhaps on another machine.
func (c *Config) validateWebhook() error {
	switch {
	case c.WebhookURL == "" && (c.WebhookSecrets != "" || c.WebhookAllow != "" || c.WebhookEventIDs):
		return errors.New("webhook_url: is missing, and other webhook settings are there")
	case c.WebhookURL != "" && c.WebhookSecrets == "":
		return errors.New("webhook_secret_file: is missing; a receiver knows by the signature who sends")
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
	var allow []string
	for name := range strings.SplitSeq(c.WebhookAllow, ",") {
		if name = strings.TrimSpace(name); name != "" {
			allow = append(allow, name)
		}
	}
	return webhook.New(webhook.Config{URL: c.WebhookURL, Secrets: secrets, Allow: allow, Clock: sys.Now})
}

// maskWebhook is a webhook's URL without what may be a secret: its path.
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
