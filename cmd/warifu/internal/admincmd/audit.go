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
	cmd := &cobra.Command{
		Use: "audit", Short: "Read the audit log", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Example: "  warifu audit list --from 7d",
	}
	cmd.AddCommand(newAuditList(sys))
	return cmd
}

// auditLimitDefault is the default --limit. The audit log grows without bound.
const auditLimitDefault = 100

func newAuditList(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var list client.ListFlags
	var from, until, action, actor string
	cmd := &cobra.Command{
		Use: "list", Short: "List audit log entries, newest first", Args: cobra.NoArgs,
		Long: `Lists who changed what, when and why, newest first. With a platform admin key and
no tenant, the list covers the whole installation. JSON and YAML output also include
each object before and after the change.`,
		Example: `  warifu audit list --from 7d
  warifu audit list --action key. --actor alice@example.com
  warifu audit list --tenant shop --from 2027-01-01 --until 2027-02-01 -o json`,
	}
	c.bindRead(sys, cmd)
	list.Bind(cmd, auditLimitDefault)
	cmd.Flags().StringVar(&from, "from", "", "only entries at or after this `time`: "+pastForms)
	cmd.Flags().StringVar(&until, "until", "", "only entries before this `time`: "+pastForms)
	cmd.Flags().StringVar(&action, "action", "", "only actions that contain this `text`, ignoring case, such as key. or delete")
	cmd.Flags().StringVar(&actor, "actor", "", "only actors that contain this `text`, ignoring case, such as a key ID or a name")
	cmd.RunE = func(*cobra.Command, []string) error {
		req := &warifuv1.ListAuditRequest{Tenant: c.client.Tenant(), Action: action, Actor: actor}
		var err error
		if req.From, err = timeOrAgo(sys.Now(), "--from", from); err != nil {
			return err
		}
		if req.Until, err = timeOrAgo(sys.Now(), "--until", until); err != nil {
			return err
		}
		api, err := prepareList(&c.out, &list, c.client.TenantAdmin)
		if err != nil {
			return err
		}
		fetch := func(size uint32, token string) (*warifuv1.ListAuditResponse, error) {
			req.PageSize, req.PageToken = size, token
			return client.Call(cmd.Context(), &c.client, api.ListAudit, req)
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
