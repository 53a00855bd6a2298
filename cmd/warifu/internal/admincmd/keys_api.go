package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
)

func newKeysCreate(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	req := &warifuv1.CreateKeyRequest{}
	var expires string
	var out keyOutput
	cmd := &cobra.Command{
		Use: "create", Short: "Create an API key and print it once", Args: cobra.NoArgs,
		Long: `Creates an API key and prints it, or writes it to the --out file. The server stores only
a hash, so the key cannot be shown again.

With a platform admin key, pass --tenant. A key whose scopes apply in every tenant needs
--all-tenants or the admin:platform scope instead.`,
		Example: `  warifu keys create --tenant shop --scope claim,read --out workers.key --reason "key for the workers"
  warifu keys create --scope read --consumer-prefix billing --expires 90d --reason "support access"
  warifu keys create --all-tenants --scope read --reason "support for all teams"`,
	}
	c.bind(sys, cmd)
	out.bind(cmd)
	cmd.Flags().StringSliceVar(&req.Scopes, "scope", nil, "permissions of the key (required): claim, read, resolve, admin:tenant, admin:platform")
	cmd.Flags().BoolVar(&req.AllTenants, "all-tenants", false, "create a key whose scopes apply in every tenant (requires a platform admin key)")
	cmd.Flags().StringVar(&req.ConsumerPrefix, "consumer-prefix", "", "restrict the key to consumers whose names have this prefix")
	cmd.Flags().StringVar(&expires, "expires", "", "`time` when the key expires: "+futureForms+" such as 90d (default: never)")
	cmd.Flags().StringVar(&req.Note, "note", "", "free-text description, such as the key's owner")
	cmd.Flags().StringVar(&req.Environment, "env", "", envHelp+" (default live)")
	_ = cmd.RegisterFlagCompletionFunc("scope", cobra.FixedCompletions(
		[]string{"claim", "read", "resolve", "admin:tenant", "admin:platform"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if len(req.GetScopes()) == 0 {
			return exit.Usagef("--scope is required: pass one or more of claim, read, resolve, admin:tenant, admin:platform")
		}
		foldScopes(req.GetScopes())
		if req.ExpiresAt, err = timeOrFromNow(sys.Now(), "--expires", expires); err != nil {
			return err
		}
		if err := c.prepare(); err != nil {
			return err
		}
		if err := out.open(); err != nil {
			return err
		}
		defer out.close()
		req.Tenant = c.client.Tenant()
		var created *warifuv1.CreateKeyResponse
		err = c.change.Apply(cmd.Context(), "", false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			req.Change = c.change.Message(0, dryRun)
			created, err = client.Call(ctx, &c.client, c.api.CreateKey, req)
			return nil, err
		})
		if err != nil {
			return err
		}
		if err := out.save(cmd.Context(), &c, created.GetKey(), &created.Secret); err != nil {
			return err
		}
		return printWithSecret(sys, &c.out, created, created.GetSecret(), lostKeyAdvice(created.GetKey()), func(w io.Writer) {
			out.describe(w, created.GetKey(), created.GetSecret())
		})
	}
	return cmd
}

// foldScopes converts scopes in place to the lower case that the server requires.
func foldScopes(scopes []string) {
	for i, name := range scopes {
		scopes[i] = input.Fold(name)
	}
}

func describeKey(w io.Writer, k *warifuv1.Key) {
	output.Row(w, "id", output.OrDash(output.Plain(k.GetId())))
	output.Row(w, "scopes", output.Plain(strings.Join(k.GetScopes(), ", ")))
	output.Row(w, "consumer prefix", output.OrDash(output.Plain(k.GetConsumerPrefix())))
	output.Row(w, "expires", output.Time(k.GetExpiresAt()))
	output.Row(w, "revoked", output.Time(k.GetRevokedAt()))
	output.Row(w, "note", output.OrDash(output.Plain(k.GetNote())))
	output.Row(w, "version", output.Number(k.GetVersion()))
}

func newKeysList(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var list client.ListFlags
	cmd := &cobra.Command{
		Use: "list", Short: "List API keys, including revoked and expired ones", Args: cobra.NoArgs,
		Example: "  warifu keys list --tenant shop",
	}
	c.bindRead(sys, cmd)
	list.Bind(cmd, 0)
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if c.api, err = prepareList(&c.out, &list, c.client.TenantAdmin); err != nil {
			return err
		}
		return client.PrintList(sys, &list, &c.out, keyPages(cmd.Context(), &c.client, c.api, c.client.Tenant()), (*warifuv1.ListKeysResponse).GetKeys,
			[]string{"ID", "STATE", "SCOPES", "PREFIX", "EXPIRES", "LAST USED", "NOTE"}, func(k *warifuv1.Key) []string {
				return []string{
					output.Plain(k.GetId()), keyState(k, sys.Now()), strings.Join(k.GetScopes(), ","), output.OrDash(output.Plain(k.GetConsumerPrefix())),
					output.Time(k.GetExpiresAt()), output.Time(k.GetLastUsedAt()), output.OrDash(output.Plain(k.GetNote())),
				}
			})
	}
	return cmd
}

func keyPages(ctx context.Context, remote *client.Flags, api warifuv1connect.TenantAdminServiceClient, tenant string) func(uint32, string) (*warifuv1.ListKeysResponse, error) {
	return func(size uint32, token string) (*warifuv1.ListKeysResponse, error) {
		return client.Call(ctx, remote, api.ListKeys, &warifuv1.ListKeysRequest{Tenant: tenant, PageSize: size, PageToken: token})
	}
}

const keyActive = "active"

func keyState(k *warifuv1.Key, now time.Time) string {
	switch {
	case k.GetRevokedAt() != nil:
		return "revoked"
	case k.GetExpiresAt() != nil && !now.Before(k.GetExpiresAt().AsTime()):
		return "expired"
	}
	return keyActive
}

// keyVersion returns a key's current version, and describes the key on stderr.
func (c *tenantAdminCommand) keyVersion(ctx context.Context, id string) (int64, error) {
	found, _, err := client.Collect(0, keyPages(ctx, &c.client, c.api, c.client.Tenant()), (*warifuv1.ListKeysResponse).GetKeys)
	if err != nil {
		return 0, err
	}
	for _, k := range found {
		if k.GetId() == id {
			output.Row(c.sys.Stderr, fmt.Sprintf("key %s (%s), %s, last used %s", output.Plain(id), output.OrDash(output.Plain(k.GetNote())),
				strings.Join(k.GetScopes(), ", "), output.Time(k.GetLastUsedAt())))
			return k.GetVersion(), nil
		}
	}
	return 0, exit.With(exit.NotFound, fmt.Errorf("key %s not found; see 'warifu keys list'", output.Plain(id)))
}

// checkKeyID rejects a full API key passed as an ID, before its secret can reach a log.
func checkKeyID(id string) error {
	if strings.HasPrefix(id, "wf_") {
		return exit.With(exit.Usage, errors.New("pass the key's ID, not the whole key; a key has the form wf_ENVIRONMENT_ID_SECRET_CHECKSUM"))
	}
	return nil
}

func newKeysRotate(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var overlap, env string
	var out keyOutput
	cmd := &cobra.Command{
		Use: "rotate [ID]", Short: "Replace an API key, keeping the old one valid for an overlap period", Args: cobra.MaximumNArgs(1),
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteKeys),
		Long: `Creates a key with the same permissions and the same lifetime, starting now. It prints the
key once, or writes it to the --out file. Without an ID, it rotates the key in that file.

The old key expires after --overlap. Deploy the new key within that period so that no
request fails. If the new key cannot be printed, the command saves it to a private
temporary file and fails with that file's name.`,
		Example: `  warifu keys rotate --tenant shop --out workers.key --reason "quarterly rotation"
  warifu keys rotate 7k2m9q4xw8d3hb5t --tenant shop --overlap 2d --reason "quarterly rotation"`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	out.bind(cmd)
	cmd.Flags().StringVar(&overlap, "overlap", "24h", "`duration` for which the old key stays valid, from 0s to 90d")
	cmd.Flags().StringVar(&env, "env", "", envHelp+" (default live)")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		length, err := input.Duration(overlap)
		if err != nil || length < 0 {
			return exit.Usagef("--overlap must be a duration such as 24h, not %q", overlap)
		}
		id, err := out.keyToRotate(args)
		if err != nil {
			return err
		}
		if err := c.prepare(); err != nil {
			return err
		}
		if err := out.open(); err != nil {
			return err
		}
		defer out.close()
		version, err := c.change.Version(func() (int64, error) { return c.keyVersion(cmd.Context(), id) })
		if err != nil {
			return err
		}
		var created *warifuv1.RotateKeyResponse
		err = c.change.Apply(cmd.Context(), id, length == 0, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			created, err = client.Call(ctx, &c.client, c.api.RotateKey, &warifuv1.RotateKeyRequest{
				Tenant: c.client.Tenant(), Id: id, Overlap: durationpb.New(length), Environment: env, Change: c.change.Message(version, dryRun),
			})
			return nil, err
		})
		if err != nil {
			return err
		}
		if err := out.save(cmd.Context(), &c, created.GetKey(), &created.Secret); err != nil {
			return fmt.Errorf("%w\nthe old key expires at %s; replace it before then", err, output.Time(created.GetOld().GetExpiresAt()))
		}
		return printWithSecret(sys, &c.out, created, created.GetSecret(), lostKeyAdvice(created.GetKey()), func(w io.Writer) {
			out.describe(w, created.GetKey(), created.GetSecret())
			output.Row(w, "old key", fmt.Sprintf("%s, until %s", output.Plain(created.GetOld().GetId()), output.Time(created.GetOld().GetExpiresAt())))
		})
	}
	return cmd
}

func newKeysRevoke(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	cmd := &cobra.Command{
		Use: "revoke ID", Short: "Revoke an API key on all servers within 5 s", Args: cobra.ExactArgs(1),
		Long: `Revokes an API key. The server refuses to revoke the last platform admin key. If that key
has leaked, replace it with 'warifu keys rotate --overlap 0s'.`,
		Example:           `  warifu keys revoke 7k2m9q4xw8d3hb5t --tenant shop --reason "the key leaked"`,
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteKeys),
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := checkKeyID(args[0]); err != nil {
			return err
		}
		if err := c.prepare(); err != nil {
			return err
		}
		version, err := c.change.Version(func() (int64, error) { return c.keyVersion(cmd.Context(), args[0]) })
		if err != nil {
			return err
		}
		var resp *warifuv1.RevokeKeyResponse
		err = c.change.Apply(cmd.Context(), args[0], true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			resp, err = client.Call(ctx, &c.client, c.api.RevokeKey, &warifuv1.RevokeKeyRequest{
				Tenant: c.client.Tenant(), Id: args[0], Change: c.change.Message(version, dryRun),
			})
			return nil, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, resp.GetKey(), func(w io.Writer) { describeKey(w, resp.GetKey()) })
	}
	return cmd
}
