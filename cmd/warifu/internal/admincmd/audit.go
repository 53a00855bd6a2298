package admincmd

import (
	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// AuditCommand returns `warifu audit`.
func AuditCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{Use: "audit", Short: "Read who did what, when and why", GroupID: cmdline.GroupAdmin, Args: cobra.NoArgs, RunE: cmdline.NeedsCommand}
	cmd.AddCommand(newAuditList(sys))
	return cmd
}

// auditLimit is how many entries are shown unless more are asked for: the log is
// kept for good.
const auditLimit = 100

func newAuditList(sys *system.System) *cobra.Command {
	var c teamCommand
	var list client.ListFlags
	var from, until string
	cmd := &cobra.Command{
		Use: "list", Short: "List the audit log, newest first", Args: cobra.NoArgs,
		Long: `Lists the audit log, newest first. With a key of the platform and no tenant it is
the log of everything. JSON and YAML show what was before and after, too.`,
	}
	c.bindRead(sys, cmd)
	list.Bind(cmd, auditLimit)
	cmd.Flags().StringVar(&from, "from", "", "not before this instant, or not longer ago than this, such as 7d")
	cmd.Flags().StringVar(&until, "until", "", "before this instant, or longer ago than this")
	cmd.RunE = func(*cobra.Command, []string) error {
		want := &warifuv1.ListAuditRequest{Tenant: c.client.Tenant()}
		var err error
		if want.From, err = timeOrAgo(sys.Now(), "--from", from); err != nil {
			return err
		}
		if want.Until, err = timeOrAgo(sys.Now(), "--until", until); err != nil {
			return err
		}
		api, err := ready(&c.out, &list, c.client.TenantAdmin)
		if err != nil {
			return err
		}
		fetch := func(size uint32, token string) (*warifuv1.ListAuditResponse, error) {
			want.PageSize, want.PageToken = size, token
			return client.Call(cmd.Context(), &c.client, api.ListAudit, want)
		}
		return client.PrintList(sys, &list, &c.out, fetch, (*warifuv1.ListAuditResponse).GetEntries,
			[]string{"AT", "ACTOR", "ACTION", "TARGET", "REASON", "REQUEST"}, func(e *warifuv1.AuditEntry) []string {
				return []string{
					output.Time(e.GetAt()), output.Plain(e.GetActor()), output.Plain(e.GetAction()), output.OrDash(output.Plain(e.GetTarget())),
					output.OrDash(output.Plain(e.GetReason())), output.OrDash(output.Plain(e.GetRequestId())),
				}
			})
	}
	return cmd
}
