package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

var sessionColumns = []string{"ID", "PERSON", "NAME", "KEY", "ACCESS", "STARTED", "EXPIRES"}

// SessionsCommand returns `warifu sessions`.
func SessionsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "sessions", Short: "List and end console sessions", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A platform admin key covers all sessions, unless --tenant is set. A tenant admin key covers
those with access to its tenant, and can end the ones that have no other access.`,
		Example: `  warifu sessions list --search ann
  warifu sessions end --person ann@example.com --reason "left the company"`,
	}
	cmd.AddCommand(newSessionsList(sys), newSessionsEnd(sys))
	return cmd
}

func (c *tenantAdminCommand) sessions() (warifuv1connect.SessionServiceClient, error) {
	conn, err := c.client.Connection()
	if err != nil {
		return nil, err
	}
	return warifuv1connect.NewSessionServiceClient(conn), nil
}

func sessionCells(s *warifuv1.Session) []string {
	access := strings.Join(s.GetTenants(), ",")
	if s.GetPlatform() {
		access = "platform"
	}
	cells := []string{s.GetId(), s.GetPerson(), s.GetName(), s.GetKeyId(), access}
	for i, text := range cells {
		cells[i] = output.OrDash(output.Plain(text))
	}
	return append(cells, output.Time(s.GetCreatedAt()), output.Time(s.GetExpiresAt()))
}

func newSessionsList(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var list client.ListFlags
	var search string
	cmd := &cobra.Command{Use: "list", Short: "List live sessions, newest first", Args: cobra.NoArgs, Example: "  warifu sessions list --search ann"}
	c.bindRead(sys, cmd)
	list.Bind(cmd, 0)
	cmd.Flags().StringVar(&search, "search", "", "list the sessions whose person, name or key ID contains this `text`")
	cmd.RunE = func(*cobra.Command, []string) error {
		api, err := prepareList(&c.out, &list, c.sessions)
		if err != nil {
			return err
		}
		fetch := func(size uint32, token string) (*warifuv1.ListSessionsResponse, error) {
			return client.Call(cmd.Context(), &c.client, api.ListSessions,
				&warifuv1.ListSessionsRequest{Tenant: c.client.Tenant(), Search: search, PageSize: size, PageToken: token})
		}
		return client.PrintList(sys, &list, &c.out, fetch, (*warifuv1.ListSessionsResponse).GetSessions, sessionColumns, sessionCells)
	}
	return cmd
}

func newSessionsEnd(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var person string
	cmd := &cobra.Command{
		Use: "end [ID]", Short: "End a session, or all of a person's, on all servers within 5 s", Args: cobra.MaximumNArgs(1),
		Long: `Whoever still has access can sign in again. First remove the person at the sign-on
provider, or revoke the API key.`,
		Example: `  warifu sessions end 3f9a1c0b7d2e4a65 --reason "lost laptop"
  warifu sessions end --person ann@example.com --reason "left the company"`,
	}
	c.bind(sys, cmd)
	cmd.Flags().StringVar(&person, "person", "", "end all sessions of this person, as the PERSON or NAME column of 'warifu sessions list' shows it")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		id := strings.Join(args, "")
		if (id == "") == (person == "") {
			return exit.Usagef("give either a session's ID or --person; see 'warifu sessions list'")
		}
		if err := errors.Join(c.out.Validate(), c.change.Prepare()); err != nil {
			return err
		}
		api, err := c.sessions()
		if err != nil {
			return err
		}
		target := cmp.Or(id, person)
		var resp *warifuv1.EndSessionsResponse
		err = c.change.Apply(cmd.Context(), target, false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			resp, err = client.Call(ctx, &c.client, api.EndSessions,
				&warifuv1.EndSessionsRequest{Tenant: c.client.Tenant(), Id: id, Person: person, Change: c.change.Message(0, dryRun)})
			return nil, err
		})
		if err != nil {
			return err
		}
		if len(resp.GetSessions()) == 0 {
			return exit.With(exit.NotFound, fmt.Errorf("no live session matches %s; see 'warifu sessions list'", output.Plain(target)))
		}
		return client.PrintMessage(sys, &c.out, resp, func(w io.Writer) {
			for _, s := range resp.GetSessions() {
				output.Row(w, c.change.Summary("ended", "session "+output.Plain(s.GetId())))
			}
		})
	}
	return cmd
}
