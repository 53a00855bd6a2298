package loadcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"uuid"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	loadrun "github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
)

type prepareCommand struct {
	sys       *system.System
	client    client.Flags
	dir       string
	reason    string
	allowHost string

	platformAPI warifuv1connect.PlatformAdminServiceClient
	tenantAPI   warifuv1connect.TenantAdminServiceClient
}

func newLoadtestPrepare(sys *system.System) *cobra.Command {
	c := prepareCommand{sys: sys}
	cmd := &cobra.Command{
		Use: "prepare SCENARIO", Short: "Create the tenants, consumers and API keys that a scenario needs", Args: cobra.ExactArgs(1),
		ValidArgsFunction: completeScenario,
		Long: `Creates the tenants that the scenario names and their consumers, with the label
"loadtest". For each tenant, it writes an API key with only the claim scope to the
--keys directory. It then prints the command that runs the scenario. This command
needs a platform admin key. SCENARIO is a YAML file or a built-in scenario.

Existing tenants, consumers and key files are not changed. If one of the consumers
exists without the label, the command fails and creates nothing. Streams without a
tenant are skipped, because they use the API key of 'warifu loadtest run'.`,
		Example: `  warifu loadtest prepare noisy-tenant --keys keys --api-key-file warifu-data/dev-platform.key`,
	}
	c.client.Bind(sys, cmd)
	cmd.Flags().StringVar(&c.dir, "keys", "", "directory for the API key files (required)")
	cmd.Flags().StringVar(&c.reason, "reason", "load test", "reason to record in the audit log (1-1024 bytes)")
	cmd.Flags().StringVar(&c.allowHost, "allow-host", "", "remote host that the load test may target")
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return c.run(cmd.Context(), args[0]) }
	return cmd
}

func (c *prepareCommand) run(ctx context.Context, file string) error {
	if c.dir == "" {
		return exit.Usagef("--keys is required: name a directory for the API key files")
	}
	s, err := readScenario(file)
	if err != nil {
		return err
	}
	if s.Lab != nil {
		return exit.Usagef("the scenario starts its own servers (lab), so there is nothing to prepare")
	}
	if err := (&runFlags{allowHost: c.allowHost}).checkHostAllowed(c.client.Server()); err != nil {
		return err
	}
	if c.platformAPI, err = c.client.PlatformAdmin(); err != nil {
		return err
	}
	if c.tenantAPI, err = c.client.TenantAdmin(); err != nil {
		return err
	}
	wanted := planTenants(s)
	if err := c.findMissing(ctx, wanted); err != nil {
		return err
	}
	for i := range wanted {
		if err := c.createMissing(ctx, &wanted[i]); err != nil {
			return fmt.Errorf("tenant %s: %w", output.Plain(wanted[i].name), err)
		}
	}
	return c.printSummary(s, file, wanted)
}

// tenantPlan lists a tenant's consumers in the scenario, and tracks which must be created.
type tenantPlan struct {
	name             string
	consumers        []string
	missingConsumers []string
	created          []string // descriptions for the summary
	absent           bool
}

func planTenants(s *scenario.Scenario) []tenantPlan {
	var all []tenantPlan
	for i := range s.Streams {
		stream := &s.Streams[i]
		if stream.Tenant == "" {
			continue
		}
		at := slices.IndexFunc(all, func(t tenantPlan) bool { return t.name == stream.Tenant })
		if at < 0 {
			at, all = len(all), append(all, tenantPlan{name: stream.Tenant})
		}
		if !slices.Contains(all[at].consumers, stream.Consumer) {
			all[at].consumers = append(all[at].consumers, stream.Consumer)
		}
	}
	return all
}

// findMissing records which tenants and consumers are missing. It fails, before anything is
// created, if an existing tenant is inactive or an existing consumer lacks the "loadtest" label.
func (c *prepareCommand) findMissing(ctx context.Context, all []tenantPlan) error {
	var errs []error
	for i := range all {
		t := &all[i]
		found, err := client.Call(ctx, &c.client, c.platformAPI.GetTenant, &warifuv1.GetTenantRequest{Name: t.name})
		switch {
		case exit.CodeOf(err) == exit.NotFound:
			t.absent, t.missingConsumers = true, t.consumers
			continue
		case err != nil:
			return fmt.Errorf("get tenant %s: %w", output.Plain(t.name), err)
		case found.GetTenant().GetState() != warifuv1.TenantState_TENANT_STATE_ACTIVE:
			errs = append(errs, fmt.Errorf("tenant %s is %s and does not accept claims", output.Plain(t.name), output.Enum(found.GetTenant().GetState(), "TENANT_STATE_")))
			continue
		}
		for _, name := range t.consumers {
			got, err := client.Call(ctx, &c.client, c.tenantAPI.GetConsumer, &warifuv1.GetConsumerRequest{Tenant: t.name, Name: name})
			switch {
			case exit.CodeOf(err) == exit.NotFound:
				t.missingConsumers = append(t.missingConsumers, name)
			case err != nil:
				return fmt.Errorf("get consumer %s of tenant %s: %w", output.Plain(name), output.Plain(t.name), err)
			case !slices.Contains(got.GetConsumer().GetLabels(), loadrun.Label):
				errs = append(errs, fmt.Errorf("consumer %s of tenant %s exists without the label %q; use another consumer in the scenario",
					output.Plain(name), output.Plain(t.name), loadrun.Label))
			}
		}
	}
	if err := errors.Join(errs...); err != nil {
		return exit.With(exit.Precondition, fmt.Errorf("nothing was created: %w", err))
	}
	return system.PrepareKeyDir(c.dir)
}

func (c *prepareCommand) createMissing(ctx context.Context, t *tenantPlan) error {
	if t.absent {
		_, err := client.Call(ctx, &c.client, c.platformAPI.CreateTenant, &warifuv1.CreateTenantRequest{Name: t.name, Note: "load tests", Change: c.change()})
		if err != nil {
			return fmt.Errorf("create the tenant: %w", err)
		}
		t.created = append(t.created, "tenant")
	}
	for _, name := range t.missingConsumers {
		_, err := client.Call(ctx, &c.client, c.tenantAPI.PutConsumer, &warifuv1.PutConsumerRequest{
			Tenant: t.name, Name: name, Policy: &warifuv1.ConsumerPolicy{}, Labels: []string{loadrun.Label}, Change: c.change(),
		})
		if err != nil {
			return fmt.Errorf("declare consumer %s: %w", output.Plain(name), err)
		}
		t.created = append(t.created, "consumer "+name)
	}
	return c.createKey(ctx, t)
}

// createKey creates an API key unless its file exists. `loadtest run` checks that an existing key
// is still valid.
func (c *prepareCommand) createKey(ctx context.Context, t *tenantPlan) error {
	path := c.keyFile(t.name)
	if _, err := system.ReadSecretFile(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	created, err := client.Call(ctx, &c.client, c.tenantAPI.CreateKey, &warifuv1.CreateKeyRequest{
		Tenant: t.name, Scopes: []string{"claim"}, Note: "load tests", Environment: "load", Change: c.change(),
	})
	if err != nil {
		return fmt.Errorf("create an API key: %w", err)
	}
	if err := system.WriteSecretFile(path, created.GetSecret()); err != nil {
		return fmt.Errorf("key %s was created but could not be saved, so revoke it: %w", output.Plain(created.GetKey().GetId()), err)
	}
	t.created = append(t.created, "key "+created.GetKey().GetId())
	return nil
}

func (c *prepareCommand) keyFile(tenant string) string { return filepath.Join(c.dir, tenant+".key") }

func (c *prepareCommand) change() *warifuv1.Change {
	return &warifuv1.Change{Reason: c.reason, ChangeId: uuid.New().String()}
}

func (c *prepareCommand) printSummary(s *scenario.Scenario, file string, all []tenantPlan) error {
	tw := tabwriter.NewWriter(c.sys.Stdout, 0, 0, 2, ' ', 0)
	for i := range all {
		created := "already prepared"
		if len(all[i].created) > 0 {
			created = "created: " + strings.Join(all[i].created, ", ")
		}
		output.Row(tw, output.Plain(all[i].name), output.Plain(created))
	}
	own := slices.ContainsFunc(s.Streams, func(stream scenario.Stream) bool { return stream.Tenant == "" })
	if own {
		output.Row(tw, "skipped streams without a tenant: they use the API key of 'warifu loadtest run'")
	}
	line := "warifu loadtest run " + output.ShellWord(file) + " --url " + output.ShellWord(c.client.Server())
	if c.allowHost != "" {
		line += " --allow-host " + output.ShellWord(c.allowHost)
	}
	for i := range all {
		line += " --key " + output.ShellWord(all[i].name+"="+c.keyFile(all[i].name))
	}
	output.Row(tw, output.Plain(line))
	return tw.Flush()
}
