package admincmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// JobsCommand returns `warifu jobs`.
func JobsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "jobs", Short: "Monitor background jobs", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long:    "Shows background jobs, such as the purge of a deleted tenant. Requires a platform\nadmin key.",
		Example: "  warifu jobs list",
	}
	cmd.AddCommand(newJobsList(sys))
	return cmd
}

const jobStateNames = "PENDING, RUNNING, DONE, FAILED, CANCELLED"

func newJobsList(sys *system.System) *cobra.Command {
	var remote client.Flags
	var out output.Flag
	var list client.ListFlags
	var states []string
	cmd := &cobra.Command{
		Use: "list", Short: "List background jobs, newest first", Args: cobra.NoArgs,
		Example: "  warifu jobs list --state PENDING,RUNNING",
	}
	remote.Bind(sys, cmd)
	out.Bind(cmd)
	list.Bind(cmd, 0)
	cmd.Flags().StringSliceVar(&states, "state", nil, "only these states: "+jobStateNames)
	_ = cmd.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(strings.Split(jobStateNames, ", "), cobra.ShellCompDirectiveNoFileComp))
	cmd.RunE = func(*cobra.Command, []string) error {
		wanted, err := parseEnums[warifuv1.JobState]("--state", states, "JOB_STATE_", warifuv1.JobState_value, jobStateNames)
		if err != nil {
			return err
		}
		api, err := prepareList(&out, &list, remote.PlatformAdmin)
		if err != nil {
			return err
		}
		fetch := func(size uint32, token string) (*warifuv1.ListJobsResponse, error) {
			return client.Call(cmd.Context(), &remote, api.ListJobs, &warifuv1.ListJobsRequest{States: wanted, PageSize: size, PageToken: token})
		}
		return client.PrintList(sys, &list, &out, fetch, (*warifuv1.ListJobsResponse).GetJobs,
			[]string{"ID", "KIND", "STATE", "TENANT ID", "DONE", "ERROR", "UPDATED"}, func(j *warifuv1.Job) []string {
				return []string{
					output.Plain(j.GetId()), output.Plain(j.GetKind()), output.Enum(j.GetState(), "JOB_STATE_"), output.Number(j.GetTenantId()), jobProgress(j),
					output.OrDash(output.Plain(j.GetError())), output.Time(j.GetUpdatedAt()),
				}
			})
	}
	return cmd
}

func jobProgress(j *warifuv1.Job) string {
	if j.GetTotal() == 0 {
		return output.Number(j.GetDone())
	}
	return fmt.Sprintf("%d of %d", j.GetDone(), j.GetTotal())
}
