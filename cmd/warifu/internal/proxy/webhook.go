package proxy

import (
	"errors"
	"strings"

	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/shared/hooks"
)

var presets = map[string]func(...string) *idemhttp.Webhook{
	"stripe": idemhttp.StripeWebhook, "github": idemhttp.GitHubWebhook,
	"shopify": idemhttp.ShopifyWebhook, "standard": idemhttp.StandardWebhook,
}

// otherSender reports whether the route takes webhooks whose signature the service checks.
func (r *Route) otherSender() bool { return strings.EqualFold(r.Webhook, "other") }

// refusesOtherMethods reports whether the route keeps from the service what would skip the signature
// check or the claim. Some senders verify a URL with a GET, which has no ID.
func (r *Route) refusesOtherMethods() bool {
	return r.Webhook != "" && (r.RequireKey || !r.otherSender())
}

func (r *Route) webhook(files secretFiles) (*idemhttp.Webhook, error) {
	preset, known := presets[strings.ToLower(r.Webhook)]
	switch {
	case !known && !r.otherSender():
		return nil, errors.New("webhook must be stripe, github, shopify or standard, or other if the service checks the signature")
	case r.PassThrough:
		return nil, errors.New("a webhook cannot be pass_through")
	case r.otherSender():
		return r.unverifiedWebhook()
	case len(r.SecretFiles) == 0:
		return nil, errors.New("a webhook needs secret_files")
	}
	secrets, err := readSecrets[string](files, r.SecretFiles)
	if err != nil {
		return nil, err
	}
	return preset(secrets...), nil
}

func (r *Route) unverifiedWebhook() (*idemhttp.Webhook, error) {
	switch {
	case len(r.SecretFiles) > 0:
		return nil, errors.New("with webhook: other, the service checks the signature; remove secret_files")
	case len(r.FinalStatuses) > 0, strings.EqualFold(r.ServerErrors, "replay"):
		return nil, errors.New("with webhook: other, a stored error would let a forgery block a delivery; remove final_statuses and server_errors: replay")
	}
	return hooks.Of(&idemhttp.Webhook{}).Unverified(r.key(), !r.RequireKey), nil
}
