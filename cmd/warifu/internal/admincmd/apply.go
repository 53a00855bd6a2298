package admincmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/format"
)

const applyHelp = `Compares a YAML file with the server, prints the differences and applies them. A
second run prints "no change". Tenant and consumer settings that the file omits
are reset to their defaults. 'warifu export' prints such a file.

  tenants:                       # requires a platform admin key
    - name: shop
      strict: true
      quotas: {retained_keys_max: 1000000}
      consumers:
        - name: inventory
          redelivery_window: 4h
          on_lease_loss: HOLD
          labels: [stock]
          aliases: [warehouse]   # new names; see 'warifu consumers rename'
      keys:
        - name: workers          # stored as the key's note
          scopes: [claim, read]
          consumer_prefix: inv
          expires: 2030-01-01
      groups:                    # see 'warifu groups'
        - name: shop-oncall
          scopes: [read, resolve]
      webhook:                   # receives the tenant's claims in doubt
        url: https://shop.example.com/warifu
        omit_event_ids: false
  consumers: []                  # consumers of the API key's tenant, or of --tenant
  keys: []                       # keys of that tenant

A key is created unless an active key already has the same name, scopes, consumer
prefix and expiry. A rotated key still matches. The secret of a new key is written
only to [TENANT.]NAME.ID.key in the --keys directory. The file cannot declare
platform admin keys.

The secret of a new webhook is written to [TENANT.]webhook.VERSION.secret in the same
directory. If that file exists, VERSION gets a suffix. With --prune, 'webhook: {}'
deletes a tenant's webhook.

A run that stops before it has saved a secret leaves a .pending file in that
directory. Later runs with that directory say how to get a new secret.

Nothing is deleted without --prune. With it, the command removes the consumers, aliases,
keys and groups that are missing from a tenant's lists. An empty list, such as
'consumers: []', removes all of them, and an omitted list removes none. Tenants and
the key that runs the command are never removed.

The server checks all changes, in order, before it applies the first. If it would
refuse one, the command changes nothing, with or without --dry-run. To allow for
that check, --timeout defaults to 30s.

The command asks for confirmation before it weakens a guarantee, widens a key, changes a
group's scopes, sends webhook messages elsewhere or with more data, tightens a tenant's
limits or prunes anything. That includes a setting that is reset because the file omits it.`

// applyTimeout allows for the request that checks all changes of a large tenant.
const applyTimeout = 30 * time.Second

// ApplyCommand returns `warifu apply`.
func ApplyCommand(sys *system.System) *cobra.Command {
	var a applier
	var file string
	var prune bool
	cmd := &cobra.Command{
		Use: "apply -f FILE", Short: "Create and update tenants, consumers and keys from a file", Args: cobra.NoArgs,
		Long: applyHelp,
		Example: `  warifu apply -f tenants.yaml --dry-run
  warifu apply -f tenants.yaml --keys ./keys --reason "add the shop team"
  warifu apply -f consumers.yaml --tenant shop --prune --reason "remove unused consumers"`,
	}
	a.bind(sys, cmd)
	cmd.Flags().StringVarP(&file, "file", "f", "", "YAML `file` to apply, or - for standard input (required)")
	cmd.Flags().BoolVar(&prune, "prune", false, "delete consumers, revoke keys and unbind groups that are missing from the file's lists")
	cmd.Flags().StringVar(&a.keyDir, "keys", "", "`directory` for the secrets of new keys and webhooks (required if one is created)")
	cmd.RunE = func(*cobra.Command, []string) error {
		if file == "" {
			return exit.Usagef("--file is required")
		}
		wanted, err := readDeclaration(sys, file)
		if err != nil {
			return err
		}
		if !cmd.Flags().Changed("timeout") {
			a.client.Timeout = applyTimeout
		}
		if err := a.connect(); err != nil {
			return err
		}
		steps, err := a.compare(cmd.Context(), wanted, prune)
		if err != nil {
			return err
		}
		a.warnOfFailOpen(cmd.Context(), wanted)
		a.warnOfUnsavedSecrets(steps)
		return a.run(cmd.Context(), steps)
	}
	return cmd
}

type applier struct {
	baseCommand
	keyDir      string
	aliasAPI    warifuv1connect.AliasServiceClient
	dryRunAPI   warifuv1connect.DryRunServiceClient
	overviewAPI warifuv1connect.OverviewServiceClient
	groupAPI    warifuv1connect.GroupServiceClient
	tenantAPI   warifuv1connect.TenantAdminServiceClient
	platformAPI warifuv1connect.PlatformAdminServiceClient
	webhookAPI  warifuv1connect.WebhookServiceClient
}

func (a *applier) bind(sys *system.System, cmd *cobra.Command) {
	a.sys = sys
	a.client.Bind(sys, cmd)
	a.client.BindTenant(cmd)
	a.out.Bind(cmd)
	a.change.BindReason(sys, cmd)
}

func (a *applier) connect() error {
	if err := a.out.Validate(); err != nil {
		return err
	}
	c, err := a.client.Connection()
	if err != nil {
		return err
	}
	a.webhookAPI = warifuv1connect.NewWebhookServiceClient(c)
	a.tenantAPI, a.platformAPI = warifuv1connect.NewTenantAdminServiceClient(c), warifuv1connect.NewPlatformAdminServiceClient(c)
	a.aliasAPI = warifuv1connect.NewAliasServiceClient(c)
	a.dryRunAPI = warifuv1connect.NewDryRunServiceClient(c)
	a.overviewAPI = warifuv1connect.NewOverviewServiceClient(c)
	a.groupAPI = warifuv1connect.NewGroupServiceClient(c)
	return nil
}

// compare returns the steps that make the server match the file.
func (a *applier) compare(ctx context.Context, wanted *declaration, prune bool) ([]*step, error) {
	var steps []*step
	for i := range wanted.Tenants {
		t := &wanted.Tenants[i]
		first, exists, err := a.compareTenant(ctx, t)
		if err != nil {
			return nil, err
		}
		if first != nil {
			steps = append(steps, first)
		}
		more, err := a.compareLists(ctx, t.Name, exists, &t.declaredLists, prune)
		if err != nil {
			return nil, err
		}
		steps = append(steps, more...)
	}
	more, err := a.compareLists(ctx, a.client.Tenant(), true, &wanted.declaredLists, prune)
	return append(steps, more...), err
}

// compareLists returns the steps for one tenant's consumers and keys. Consumers come first.
// Otherwise a worker could use a new key before its consumer exists, and its claims would get the
// default policy.
func (a *applier) compareLists(ctx context.Context, tenant string, exists bool, wanted *declaredLists, prune bool) (steps []*step, err error) {
	if wanted.Consumers != nil {
		if steps, err = a.compareConsumers(ctx, tenant, exists, wanted.Consumers, prune); err != nil {
			return nil, err
		}
	}
	if wanted.Groups != nil {
		groups, err := a.compareGroups(ctx, tenant, exists, wanted.Groups, prune)
		if err != nil {
			return nil, err
		}
		steps = append(steps, groups...)
	}
	webhook, err := a.compareWebhook(ctx, tenant, exists, wanted.Webhook, prune)
	if err != nil {
		return nil, err
	}
	steps = append(steps, webhook...)
	if wanted.Keys == nil {
		return steps, nil
	}
	more, err := a.compareKeys(ctx, tenant, exists, wanted.Keys, prune)
	return append(steps, more...), err
}

// run prints the steps, asks for confirmation if any has a warning, and applies them in order.
func (a *applier) run(ctx context.Context, steps []*step) error {
	dangerous := false
	for _, s := range steps {
		s.show(a.sys.Stderr)
		dangerous = dangerous || len(s.warnings) > 0
	}
	if len(steps) == 0 {
		return a.print(steps)
	}
	if err := a.change.Prepare(); err != nil {
		return err
	}
	if err := a.dryRun(ctx, steps); err != nil {
		return err
	}
	if err := a.checkKeyDir(steps); err != nil {
		return err
	}
	if a.change.DryRun {
		return a.print(steps)
	}
	if dangerous {
		if err := a.change.Confirm("apply"); err != nil {
			return err
		}
	}
	for n, s := range steps {
		if err := a.applyStep(ctx, s); err != nil {
			return exit.With(exit.CodeOf(err), fmt.Errorf("%s: %w\napplied %d of %s; run the command again to apply the rest",
				s.name(), err, n, format.Plural(len(steps), "change", "changes")))
		}
		s.Done = true
		if s.File != "" {
			output.Row(a.sys.Stderr, s.name()+" was written to "+output.Plain(s.File))
		}
	}
	return a.print(steps)
}

// changeOf returns the metadata for a step's request. The step always uses the same change ID,
// which makes retries idempotent.
func (a *applier) changeOf(s *step, dryRun bool) *warifuv1.Change {
	return &warifuv1.Change{Reason: a.change.Reason, ChangeId: s.changeID, DryRun: dryRun, ExpectedVersion: s.version}
}

func (a *applier) print(steps []*step) error {
	if steps == nil {
		steps = []*step{}
	}
	return a.out.Write(a.sys.Stdout, steps, func(w io.Writer) {
		switch {
		case len(steps) == 0:
			output.Row(w, "no change")
		case a.change.DryRun:
			output.Row(w, "would apply "+format.Plural(len(steps), "change", "changes"))
		default:
			output.Row(w, "applied "+format.Plural(len(steps), "change", "changes"))
		}
	})
}
