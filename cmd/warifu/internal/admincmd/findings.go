package admincmd

import (
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/retention/doubt"
)

// FindingsCommand returns `warifu findings`.
func FindingsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "findings", Short: "List and resolve findings that need operator attention",
		Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A finding is a problem that the server detected and an operator should review, such
as an event that may have run twice while the store was unavailable. A finding
about many unprotected runs holds a sample, and 'warifu findings unprotected' lists all.

An in_doubt finding follows its consumer's claims in doubt. It closes by itself when the
last one is resolved, and cannot be resolved before. To acknowledge it, assign it.`,
		Example: "  warifu findings list --state OPEN,ASSIGNED",
	}
	cmd.AddCommand(newFindingsList(sys), newFindingsUnprotected(sys), newFindingsAssign(sys), newFindingsResolve(sys))
	return cmd
}

const findingStateNames = "OPEN, ASSIGNED, RESOLVED"

func newFindingsList(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var list client.ListFlags
	var states []string
	var filter warifuv1.ListFindingsRequest
	cmd := &cobra.Command{
		Use: "list", Short: "List findings, newest first", Args: cobra.NoArgs,
		Example: `  warifu findings list --state OPEN,ASSIGNED
  warifu findings list --kind reconcile. --consumer payments`,
	}
	c.bindRead(sys, cmd)
	list.Bind(cmd, 0)
	cmd.Flags().StringSliceVar(&states, "state", nil, "only these states: "+findingStateNames)
	cmd.Flags().StringVar(&filter.Kind, "kind", "", "only findings of this kind; a value that ends with a dot, such as 'reconcile.', is a prefix")
	cmd.Flags().StringVar(&filter.Consumer, "consumer", "", "only findings for this consumer")
	_ = cmd.RegisterFlagCompletionFunc("state", cobra.FixedCompletions([]string{"OPEN", "ASSIGNED", "RESOLVED"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		filter.States, err = parseEnums[warifuv1.FindingState]("--state", states, "FINDING_STATE_", warifuv1.FindingState_value, findingStateNames)
		if err != nil {
			return err
		}
		if c.api, err = prepareList(&c.out, &list, c.client.TenantAdmin); err != nil {
			return err
		}
		return client.PrintList(sys, &list, &c.out, c.findingPages(cmd.Context(), &filter), (*warifuv1.ListFindingsResponse).GetFindings,
			[]string{"ID", "KIND", "STATE", "CONSUMER", "EVENT ID", "ASSIGNEE", "CREATED", "TENANT", "CLAIMS"}, func(f *warifuv1.Finding) []string {
				return []string{
					output.Plain(f.GetId()), output.Plain(f.GetKind()), output.Enum(f.GetState(), "FINDING_STATE_"), output.OrDash(output.Plain(f.GetConsumer())),
					output.OrDash(output.Plain(f.GetEventId())), output.OrDash(output.Plain(f.GetAssignee())), output.Time(f.GetCreatedAt()),
					output.OrDash(output.Plain(f.GetTenant())), output.OrDash(waitingClaims(f)),
				}
			})
	}
	return cmd
}

// waitingClaims returns the count of an unresolved in_doubt finding, and "" for any other.
func waitingClaims(f *warifuv1.Finding) string {
	if f.GetKind() != doubt.FindingKind || f.GetState() == warifuv1.FindingState_FINDING_STATE_RESOLVED {
		return ""
	}
	var details struct {
		Count int64 `json:"count"`
	}
	if json.Unmarshal([]byte(f.GetDetails()), &details) != nil {
		return ""
	}
	return output.Number(details.Count) + " in doubt"
}

func (c *tenantAdminCommand) findingPages(ctx context.Context, filter *warifuv1.ListFindingsRequest) func(uint32, string) (*warifuv1.ListFindingsResponse, error) {
	return func(size uint32, token string) (*warifuv1.ListFindingsResponse, error) {
		return client.Call(ctx, &c.client, c.api.ListFindings, &warifuv1.ListFindingsRequest{
			Tenant: c.client.Tenant(), States: filter.GetStates(), Kind: filter.GetKind(), Consumer: filter.GetConsumer(),
			PageSize: size, PageToken: token,
		})
	}
}

func (c *tenantAdminCommand) getFinding(ctx context.Context, id string) (*warifuv1.Finding, error) {
	found, _, err := client.Collect(0, c.findingPages(ctx, &warifuv1.ListFindingsRequest{}), (*warifuv1.ListFindingsResponse).GetFindings)
	if err != nil {
		return nil, err
	}
	for _, f := range found {
		if f.GetId() == id {
			return f, nil
		}
	}
	return nil, exit.With(exit.NotFound, fmt.Errorf("finding %s not found; see 'warifu findings list'", output.Plain(id)))
}

func newFindingsAssign(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var to string
	cmd := &cobra.Command{
		Use: "assign ID", Short: "Assign a finding to a person or team", Args: cobra.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		Example: `  warifu findings assign 5f0c2a9e7b3d4c18a6e1f4b2d8c07a35 --to alice --reason "on call this week"`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.Flags().StringVar(&to, "to", "", "name of the assignee (required)")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if to == "" {
			return exit.Usagef("--to is required: name the assignee")
		}
		return c.updateFinding(cmd.Context(), args[0], warifuv1.FindingState_FINDING_STATE_ASSIGNED, &to)
	}
	return cmd
}

func newFindingsResolve(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	cmd := &cobra.Command{
		Use: "resolve ID", Short: "Mark a finding as resolved", Args: cobra.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		Long: `An in_doubt finding cannot be resolved while its consumer has claims in doubt. Resolve
those with 'warifu claims', and the finding closes by itself.`,
		Example: `  warifu findings resolve 5f0c2a9e7b3d4c18a6e1f4b2d8c07a35 --reason "refunded the second charge"`,
	}
	c.bind(sys, cmd)
	c.change.BindVersion(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		return c.updateFinding(cmd.Context(), args[0], warifuv1.FindingState_FINDING_STATE_RESOLVED, nil)
	}
	return cmd
}

// updateFinding sets a finding's state. A nil assignee keeps the current one.
func (c *tenantAdminCommand) updateFinding(ctx context.Context, id string, state warifuv1.FindingState, assignee *string) error {
	if err := c.prepare(); err != nil {
		return err
	}
	finding, err := c.getFinding(ctx, id)
	if err != nil {
		return err
	}
	if assignee == nil {
		assignee = &finding.Assignee
	}
	version, err := c.change.Version(func() (int64, error) { return finding.GetVersion(), nil })
	if err != nil {
		return err
	}
	err = c.change.Apply(ctx, id, false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
		resp, err := client.Call(ctx, &c.client, c.api.UpdateFinding, &warifuv1.UpdateFindingRequest{
			Tenant: c.client.Tenant(), Id: id, State: state, Assignee: *assignee, Change: c.change.Message(version, dryRun),
		})
		finding = resp.GetFinding()
		return nil, err
	})
	if err != nil {
		return err
	}
	return client.PrintMessage(c.sys, &c.out, finding, func(w io.Writer) {
		output.Row(w, "id", output.Plain(finding.GetId()))
		output.Row(w, "kind", output.Plain(finding.GetKind()))
		output.Row(w, "state", output.Enum(finding.GetState(), "FINDING_STATE_"))
		output.Row(w, "consumer", output.OrDash(output.Plain(finding.GetConsumer())))
		output.Row(w, "event ID", output.OrDash(output.Plain(finding.GetEventId())))
		output.Row(w, "assignee", output.OrDash(output.Plain(finding.GetAssignee())))
		output.Row(w, "details", output.OrDash(output.Plain(finding.GetDetails())))
		output.Row(w, "version", output.Number(finding.GetVersion()))
	})
}
