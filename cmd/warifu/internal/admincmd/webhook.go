package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/retention/webhook"
)

var errNoWebhook = exit.With(exit.NotFound, errors.New("the tenant has no webhook; create one with 'warifu webhook set'"))

// WebhookCommand returns `warifu webhook`.
func WebhookCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "webhook", Short: "Send a tenant's claims in doubt to its own URL", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `The server posts a signed message to the tenant's webhook for each of its claims in doubt,
and retries for as long as the claim stays in doubt. A response of 410 Gone pauses
deliveries until you resume them. The commands need the admin:tenant scope.`,
		Example: `  warifu webhook set https://shop.example.com/warifu --secret-file webhook.secret --reason "page the team"
  warifu webhook test
  warifu webhook get`,
	}
	cmd.AddCommand(newWebhookGet(sys), newWebhookSet(sys), newWebhookRotate(sys), newWebhookResume(sys), newWebhookTest(sys), newWebhookDelete(sys))
	return cmd
}

type webhookCommand struct {
	baseCommand
	api        warifuv1connect.WebhookServiceClient
	secretFile string
}

func (c *webhookCommand) bindRead(sys *system.System, cmd *cobra.Command) {
	c.bindBase(sys, cmd)
	c.client.BindTenant(cmd)
}

func (c *webhookCommand) bindChange(sys *system.System, cmd *cobra.Command) {
	c.bindRead(sys, cmd)
	c.change.Bind(sys, cmd)
	c.change.BindVersion(cmd)
}

// read connects and fetches the webhook, which may be absent.
func (c *webhookCommand) read(ctx context.Context) (*warifuv1.GetWebhookResponse, error) {
	if err := c.out.Validate(); err != nil {
		return nil, err
	}
	conn, err := c.client.Connection()
	if err != nil {
		return nil, err
	}
	c.api = warifuv1connect.NewWebhookServiceClient(conn)
	return client.Call(ctx, &c.client, c.api.GetWebhook, &warifuv1.GetWebhookRequest{Tenant: c.client.Tenant()})
}

func (c *webhookCommand) readExisting(ctx context.Context) (*warifuv1.GetWebhookResponse, error) {
	found, err := c.read(ctx)
	if err == nil && found.GetWebhook() == nil {
		err = errNoWebhook
	}
	return found, err
}

// prepareChange validates the flags, and returns the version that the change expects.
func (c *webhookCommand) prepareChange(stored *warifuv1.Webhook) (int64, error) {
	if err := c.change.Prepare(); err != nil {
		return 0, err
	}
	return c.change.Version(func() (int64, error) { return stored.GetVersion(), nil })
}

func newWebhookGet(sys *system.System) *cobra.Command {
	var c webhookCommand
	cmd := &cobra.Command{
		Use: "get", Short: "Show the webhook and whether its deliveries fail or are paused", Args: cobra.NoArgs,
		Example: "  warifu webhook get --tenant shop",
	}
	c.bindRead(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		found, err := c.readExisting(cmd.Context())
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, found, func(w io.Writer) {
			describeWebhook(w, found.GetWebhook())
			describeDeliveries(w, found.GetStatus())
		})
	}
	return cmd
}

func describeWebhook(w io.Writer, hook *warifuv1.Webhook) {
	output.Row(w, "url", output.Plain(hook.GetUrl()))
	output.Row(w, "encrypted at rest", output.YesNo(hook.GetEncrypted()))
	if hook.GetDecryptionError() != "" {
		output.Row(w, "error", output.Plain(hook.GetDecryptionError()))
	}
	output.Row(w, "omit event IDs", output.YesNo(hook.GetOmitEventIds()))
	if hook.GetPreviousSecretExpiresAt() != nil {
		output.Row(w, "old secret signs until", output.Time(hook.GetPreviousSecretExpiresAt()))
	}
	output.Row(w, "version", output.Number(hook.GetVersion()))
}

func describeDeliveries(w io.Writer, s *warifuv1.WebhookStatus) {
	switch {
	case s == nil:
		output.Row(w, "deliveries", "not started yet")
		return
	case s.GetPausedAt() != nil:
		output.Row(w, "deliveries", "paused since "+output.Time(s.GetPausedAt())+", when the receiver responded with 410 Gone; run 'warifu webhook resume'")
	case s.GetFailingSince() != nil:
		output.Row(w, "deliveries", "failing since "+output.Time(s.GetFailingSince())+": "+output.Plain(s.GetError()))
	default:
		output.Row(w, "deliveries", "no failures")
	}
	output.Row(w, "pending", output.Number(s.GetPending()))
	output.Row(w, "last delivered", output.Time(s.GetDeliveredAt()))
	output.Row(w, "checked", output.Time(s.GetCheckedAt()))
}

func newWebhookTest(sys *system.System) *cobra.Command {
	var c webhookCommand
	cmd := &cobra.Command{
		Use: "test", Short: "Send a test message to the webhook", Args: cobra.NoArgs,
		Long: `Has the server post one signed message of type "webhook.test". The exit code is 1 unless
the receiver responds with a 2xx status.`,
		Example: "  warifu webhook test --tenant shop",
	}
	c.bindRead(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if !cmd.Flags().Changed("timeout") {
			c.client.Timeout += webhook.AttemptTimeout + time.Second
		}
		found, err := c.readExisting(cmd.Context())
		if err != nil {
			return err
		}
		if found.GetStatus().GetPausedAt() != nil {
			output.Row(sys.Stderr, "deliveries are paused, and a test does not resume them; run 'warifu webhook resume'")
		}
		res, err := client.CallOnce(cmd.Context(), &c.client, c.api.TestWebhook, &warifuv1.TestWebhookRequest{Tenant: c.client.Tenant()})
		if err != nil {
			return err
		}
		if !res.GetDelivered() {
			return fmt.Errorf("the test message was not delivered: %s", output.Plain(res.GetError()))
		}
		return client.PrintMessage(sys, &c.out, res, func(w io.Writer) { output.Row(w, "delivered") })
	}
	return cmd
}

func newWebhookDelete(sys *system.System) *cobra.Command {
	var c webhookCommand
	cmd := &cobra.Command{
		Use: "delete", Short: "Delete the webhook and its secret", Args: cobra.NoArgs,
		Example: `  warifu webhook delete --reason "the team uses alerts"`,
	}
	c.bindChange(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		found, err := c.readExisting(cmd.Context())
		if err != nil {
			return err
		}
		version, err := c.prepareChange(found.GetWebhook())
		if err != nil {
			return err
		}
		var res *warifuv1.DeleteWebhookResponse
		err = c.change.Apply(cmd.Context(), "delete", true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			res, err = client.Call(ctx, &c.client, c.api.DeleteWebhook, &warifuv1.DeleteWebhookRequest{Tenant: c.client.Tenant(), Change: c.change.Message(version, dryRun)})
			return nil, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, res, func(w io.Writer) { output.Row(w, c.change.Summary("deleted", "the webhook")) })
	}
	return cmd
}
