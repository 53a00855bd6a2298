package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// secrets are the webhook signing secrets: "current-secret" and "previous-secret" in base64, in a
// form that all the webhook verifiers below accept.
var secrets = []string{"whsec_Y3VycmVudC1zZWNyZXQ=", "whsec_cHJldmlvdXMtc2VjcmV0"}

// newHandler returns the server that the HTTP conformance tests call. It serves each middleware and
// webhook receiver configuration below at the path prefix /NAME/.
func newHandler(client *warifu.Client, framework string) (http.Handler, error) {
	h := &script{runs: map[string]int{}, gates: map[string]*gate{}}
	mounts := map[string]http.Handler{"entered": http.HandlerFunc(h.entered), "open": http.HandlerFunc(h.open)}
	if framework != "upstream" {
		stack, ok := frameworks[framework]
		if !ok {
			return nil, fmt.Errorf("unknown framework %q", framework)
		}
		if err := mountMiddleware(mounts, client, h, stack); err != nil {
			return nil, err
		}
		if err := mountReceivers(mounts, client, h); err != nil {
			return nil, err
		}
	}
	fallback := frameworks["go"](h)
	// ServeMux would clean paths and redirect, and the middleware must see what was sent.
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		if mount, ok := mounts[name]; ok {
			mount.ServeHTTP(w, r)
			return
		}
		fallback.ServeHTTP(w, r)
	}), nil
}

func mountMiddleware(mounts map[string]http.Handler, client *warifu.Client, h *script, stack framework) error {
	order, err := digest.New(digest.Config{Schema: "order", Version: 1, Exclude: []string{"/sent_at"}})
	if err != nil {
		return err
	}
	for name, change := range map[string]func(*idemhttp.Config){
		"plain":     func(*idemhttp.Config) {},
		"twice":     func(*idemhttp.Config) {},
		"optional":  func(c *idemhttp.Config) { c.Optional = true },
		"release":   func(c *idemhttp.Config) { c.ServerErrors = idemhttp.ReleaseServerErrors },
		"replay":    func(c *idemhttp.Config) { c.ServerErrors = idemhttp.ReplayServerErrors },
		"statuses":  func(c *idemhttp.Config) { c.FinalStatuses, c.RetryStatuses = []int{409, 501}, []int{404, 503} },
		"small":     func(c *idemhttp.Config) { c.RequestBytesMax, c.ResponseBytesMax = 16, 10 },
		"canonical": func(c *idemhttp.Config) { c.Fingerprint = idemhttp.JSONContent(order) },
		"inbody":    func(c *idemhttp.Config) { c.Key, c.Optional = idemhttp.JSONPointer("/id"), true },
		"composite": func(c *idemhttp.Config) {
			c.Key = idemhttp.Composite(idemhttp.Header("X-Shop"), idemhttp.JSONPointer("/id"))
		},
		"raw": func(c *idemhttp.Config) { // shares its idempotency keys with the "plain" configuration
			c.Fingerprint = idemhttp.RawContent()
			c.Path = func(r *http.Request) string { return strings.Replace(r.URL.Path, "/raw/", "/plain/", 1) }
		},
		"deny":  func(c *idemhttp.Config) { c.DenyHeaders = []string{"x-request-id"} },
		"allow": func(c *idemhttp.Config) { c.AllowHeaders = []string{"content-type"} },
		"waits": func(c *idemhttp.Config) { c.Wait = 20 * time.Second },
		"named": func(c *idemhttp.Config) {
			c.ReplayedHeader, c.ProblemBase = "Idempotency-Replayed", "https://example.com/#"
		},
		"stripe": func(c *idemhttp.Config) { c.Stripe = true },
		"old": func(c *idemhttp.Config) {
			c.Time = func(*http.Request, string) time.Time { return time.Unix(1_000_000_000, 0) }
		},
	} {
		c := idemhttp.Config{
			Backend: client, Consumer: "conformance", Logger: slog.New(slog.DiscardHandler),
			Principal: func(r *http.Request) (string, error) { return r.Header.Get("X-Account"), nil },
		}
		change(&c)
		m, err := idemhttp.New(c)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		mounts[name] = stack(h, m)
		if name == "twice" {
			mounts[name] = stack(h, m, m)
		}
	}
	return nil
}

func mountReceivers(mounts map[string]http.Handler, client *warifu.Client, h *script) error {
	byShop := func(r *http.Request, _ []byte) (string, error) { return r.Header.Get("X-Shop"), nil }
	for name, c := range map[string]idemhttp.ReceiverConfig{
		"hooks":           {ID: idemhttp.JSONPointer("/id"), Sender: byShop},
		"idonly":          {ID: idemhttp.JSONPointer("/id"), Sender: byShop, Fingerprint: idemhttp.IDOnly()},
		"signed-stripe":   {Webhook: idemhttp.StripeWebhook(secrets...)},
		"signed-github":   {Webhook: idemhttp.GitHubWebhook(secrets...)},
		"signed-shopify":  {Webhook: idemhttp.ShopifyWebhook(secrets...)},
		"signed-standard": {Webhook: idemhttp.StandardWebhook(secrets...)},
	} {
		c.Backend, c.Consumer, c.Handle = client, "conformance-hooks", h.deliver
		receiver, err := idemhttp.NewReceiver(c)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		mounts[name] = receiver
	}
	var err error
	mounts["sms"], err = smsReceiver(client)
	return err
}

// smsReceiver shares its records with the receiver of docs/build/twilio.md. It checks no signature.
func smsReceiver(client *warifu.Client) (*idemhttp.Receiver, error) {
	return idemhttp.NewReceiver(idemhttp.ReceiverConfig{
		Backend: client, Consumer: "sms", ID: idemhttp.FormField("MessageSid"),
		Sender: func(*http.Request, []byte) (string, error) { return "twilio", nil },
		Respond: func(context.Context, idemhttp.Delivery) (idemhttp.Reply, error) {
			return idemhttp.Reply{ContentType: "text/xml", Body: []byte("<Response><Say>Go</Say></Response>")}, nil
		},
	})
}
