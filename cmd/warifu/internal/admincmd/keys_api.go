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
	"github.com/warifu/warifu/api/input"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

func newKeysCreate(sys *system.System) *cobra.Command {
	var c teamCommand
	want := &warifuv1.CreateKeyRequest{}
	var expires string
	cmd := &cobra.Command{
		Use: "create", Short: "Make an API key on a server; its text is shown once", Args: cobra.NoArgs,
		Long: `Makes an API key and prints its text, once: it is stored nowhere. Without a tenant,
a key of the platform makes another key of the platform.`,
	}
	c.bind(sys, cmd)
	cmd.Flags().StringSliceVar(&want.Scopes, "scope", nil, "what the key may do (required): claim, read, resolve, admin:tenant, admin:platform")
	cmd.Flags().StringVar(&want.ConsumerPrefix, "consumer-prefix", "", "only consumers whose names begin so")
	cmd.Flags().StringVar(&expires, "expires", "", "when it ends: an instant such as 2027-01-31T00:00:00Z, or a time from now such as 90d")
	cmd.Flags().StringVar(&want.Note, "note", "", "a note for people: whose key it is")
	cmd.Flags().StringVar(&want.Environment, "env", "", "a word in the key that tells people where it belongs: 1-16 of [a-z0-9]; default: live")
	_ = cmd.RegisterFlagCompletionFunc("scope", cobra.FixedCompletions(
		[]string{"claim", "read", "resolve", "admin:tenant", "admin:platform"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if len(want.GetScopes()) == 0 {
			return exit.Usagef("--scope is missing: claim, read, resolve, admin:tenant or admin:platform")
		}
		if want.ExpiresAt, err = timeOrFromNow(sys.Now(), "--expires", expires); err != nil {
			return err
		}
		if err := c.prepare(); err != nil {
			return err
		}
		want.Tenant = c.client.Tenant()
		var made *warifuv1.CreateKeyResponse
		err = c.change.Apply(cmd.Context(), "", false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			want.Change = c.change.Message(0, dryRun)
			made, err = client.Call(ctx, &c.client, c.api.CreateKey, want)
			return nil, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, made, func(w io.Writer) { describeSecret(w, made.GetKey(), made.GetSecret()) })
	}
	return cmd
}

func describeSecret(w io.Writer, k *warifuv1.Key, secret string) {
	if secret == "" {
		output.Row(w, "# nothing was made: a dry run")
	} else {
		output.Row(w, "# for the client, shown once and stored nowhere")
		output.Row(w, "WARIFU_API_KEY="+secret)
	}
	output.Row(w, "")
	describeKey(w, k)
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
	var c teamCommand
	var list client.ListFlags
	cmd := &cobra.Command{Use: "list", Short: "List API keys by ID, revoked and expired ones included", Args: cobra.NoArgs}
	c.bindRead(sys, cmd)
	list.Bind(cmd, 0)
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if c.api, err = ready(&c.out, &list, c.client.TenantAdmin); err != nil {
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

func keyPages(ctx context.Context, f *client.Flags, api warifuv1connect.TenantAdminServiceClient, tenant string) func(uint32, string) (*warifuv1.ListKeysResponse, error) {
	return func(size uint32, token string) (*warifuv1.ListKeysResponse, error) {
		return client.Call(ctx, f, api.ListKeys, &warifuv1.ListKeysRequest{Tenant: tenant, PageSize: size, PageToken: token})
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

// keyVersion is the version of a key as it is now. It says whose key that is.
func (c *teamCommand) keyVersion(ctx context.Context, id string) (int64, error) {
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
	return 0, exit.With(exit.NotFound, fmt.Errorf("no key %s; 'warifu keys list' shows all", output.Plain(id)))
}

// checkKeyID catches a whole key in place of its ID, before it gets into logs.
func checkKeyID(id string) error {
	if strings.HasPrefix(id, "wf_") {
		return exit.With(exit.Usage, errors.New("that is a key, not its ID: the ID is the third part of it, between underscores"))
	}
	return nil
}

func newKeysRotate(sys *system.System) *cobra.Command {
	var c teamCommand
	var overlap, env string
	cmd := &cobra.Command{
		Use: "rotate ID", Short: "Make a key with the same rights, and let the old one expire after an overlap", Args: cobra.ExactArgs(1),
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteKeys),
		Long: `Makes a key with the same rights, prints its text, once, and lets the old one
expire after --overlap. Hand out the new one within that time: no call fails.`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().StringVar(&overlap, "overlap", "24h", "how long the old key works on: 0s-90d")
	cmd.Flags().StringVar(&env, "env", "", "a word in the key that tells people where it belongs; default: live")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		length, err := input.Duration(overlap)
		if err != nil || length < 0 {
			return exit.Usagef("--overlap %q: it is a length of time such as 24h", overlap)
		}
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
		var made *warifuv1.RotateKeyResponse
		err = c.change.Apply(cmd.Context(), args[0], length == 0, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			made, err = client.Call(ctx, &c.client, c.api.RotateKey, &warifuv1.RotateKeyRequest{
				Tenant: c.client.Tenant(), Id: args[0], Overlap: durationpb.New(length), Environment: env, Change: c.change.Message(version, dryRun),
			})
			return nil, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, made, func(w io.Writer) {
			describeSecret(w, made.GetKey(), made.GetSecret())
			output.Row(w, "old key", fmt.Sprintf("%s, until %s", output.Plain(made.GetOld().GetId()), output.Time(made.GetOld().GetExpiresAt())))
		})
	}
	return cmd
}

func newKeysRevoke(sys *system.System) *cobra.Command {
	var c teamCommand
	cmd := &cobra.Command{
		Use: "revoke ID", Short: "End a key on every server within 5 s", Args: cobra.ExactArgs(1),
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
		var now *warifuv1.RevokeKeyResponse
		err = c.change.Apply(cmd.Context(), args[0], true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			now, err = client.Call(ctx, &c.client, c.api.RevokeKey, &warifuv1.RevokeKeyRequest{
				Tenant: c.client.Tenant(), Id: args[0], Change: c.change.Message(version, dryRun),
			})
			return nil, err
		})
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, now.GetKey(), func(w io.Writer) { describeKey(w, now.GetKey()) })
	}
	return cmd
}
