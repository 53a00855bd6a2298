package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/settingrisk"
)

var errSecretLost = errors.New("the webhook was saved, but the response with its secret was lost; get a new one with 'warifu webhook rotate-secret'")

func (c *webhookCommand) bindPut(sys *system.System, cmd *cobra.Command) {
	c.bindChange(sys, cmd)
	cmd.Flags().StringVar(&c.secretFile, "secret-file", "", "write a new signing secret to this new `file` instead of printing it")
}

func newWebhookSet(sys *system.System) *cobra.Command {
	var c webhookCommand
	var omit bool
	cmd := &cobra.Command{
		Use: "set URL", Short: "Create the webhook or change its URL", Args: cobra.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		Long: `Creates the tenant's webhook and shows its signing secret once. The webhook first gets
the claims that are already in doubt. If it exists, the command keeps its secret.
It asks for confirmation before it changes the URL or adds event IDs to messages.

The URL must use https, and its host must have public addresses, unless the operator
lists it in tenant_webhook_allow_hosts.`,
		Example: `  warifu webhook set https://shop.example.com/warifu --secret-file webhook.secret --reason "page the team"`,
	}
	c.bindPut(sys, cmd)
	cmd.Flags().BoolVar(&omit, "omit-event-ids", false, "leave event IDs, descriptions and step names, which may be personal data, out of messages (default: as before)")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		found, err := c.read(cmd.Context())
		if err != nil {
			return err
		}
		if !cmd.Flags().Changed("omit-event-ids") {
			omit = found.GetWebhook().GetOmitEventIds()
		}
		return c.put(cmd.Context(), found.GetWebhook(), &warifuv1.PutWebhookRequest{Url: args[0], OmitEventIds: omit})
	}
	return cmd
}

func newWebhookRotate(sys *system.System) *cobra.Command {
	var c webhookCommand
	cmd := &cobra.Command{
		Use: "rotate-secret", Short: "Replace the signing secret and show the new one once", Args: cobra.NoArgs,
		Long:    "For the next 24 hours, messages carry signatures by both the new and the old secret.",
		Example: `  warifu webhook rotate-secret --secret-file webhook-2.secret --reason "yearly rotation"`,
	}
	c.bindPut(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		found, err := c.readExisting(cmd.Context())
		if err != nil {
			return err
		}
		stored := found.GetWebhook()
		return c.put(cmd.Context(), stored, &warifuv1.PutWebhookRequest{Url: stored.GetUrl(), OmitEventIds: stored.GetOmitEventIds(), RotateSecret: true})
	}
	return cmd
}

func newWebhookResume(sys *system.System) *cobra.Command {
	var c webhookCommand
	cmd := &cobra.Command{
		Use: "resume", Short: "Resume deliveries that a response of 410 Gone has paused", Args: cobra.NoArgs,
		Long: `The webhook then gets every claim that it has not accepted and that is still in doubt.
Changing the URL or rotating the secret also resumes deliveries.`,
		Example: `  warifu webhook resume --reason "the receiver is back"`,
	}
	c.bindChange(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		found, err := c.readExisting(cmd.Context())
		if err != nil {
			return err
		}
		stored := found.GetWebhook()
		return c.put(cmd.Context(), stored, &warifuv1.PutWebhookRequest{Url: stored.GetUrl(), OmitEventIds: stored.GetOmitEventIds()})
	}
	return cmd
}

func (c *webhookCommand) put(ctx context.Context, stored *warifuv1.Webhook, req *warifuv1.PutWebhookRequest) error {
	version, err := c.prepareChange(stored)
	if err != nil {
		return err
	}
	newSecret := (stored == nil || req.GetRotateSecret()) && !c.change.DryRun
	if newSecret && c.secretFile != "" {
		if err := checkSecretFile(c.secretFile); err != nil {
			return exit.Usagef("--secret-file: %w; nothing was changed", err)
		}
	}
	var res *warifuv1.PutWebhookResponse
	risky := c.warn(settingrisk.Webhook(stored, &warifuv1.Webhook{Url: req.GetUrl(), OmitEventIds: req.GetOmitEventIds()}))
	err = c.change.Apply(ctx, "", risky, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
		req.Tenant, req.Change = c.client.Tenant(), c.change.Message(version, dryRun)
		res, err = client.Call(ctx, &c.client, c.api.PutWebhook, req)
		return nil, err
	})
	switch {
	case err != nil:
		return err
	case newSecret && res.GetSecret() == "":
		return errSecretLost
	case newSecret && c.secretFile != "":
		if err := system.WriteSecretFile(c.secretFile, res.GetSecret()); err != nil {
			return fmt.Errorf("the webhook was saved, but its secret was not: %w; get a new one with 'warifu webhook rotate-secret'", err)
		}
		res.Secret = ""
		output.Row(c.sys.Stderr, "the signing secret was written to "+output.Plain(c.secretFile))
	case c.secretFile != "" && !c.change.DryRun:
		output.Row(c.sys.Stderr, "the webhook keeps its secret, so no file was written; 'warifu webhook rotate-secret' replaces it")
	}
	return printWithSecret(c.sys, &c.out, res, res.GetSecret(), "get a new one with 'warifu webhook rotate-secret'", func(w io.Writer) {
		if res.GetSecret() != "" {
			output.Row(w, "# Give this secret to the receiver. It is shown only once.")
			output.Row(w, res.GetSecret())
			output.Row(w, "")
		}
		describeWebhook(w, res.GetWebhook())
	})
}

// checkSecretFile checks that a secret can be saved, before the server returns it for the only time.
func checkSecretFile(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(path))
}
