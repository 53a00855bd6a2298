package admincmd

import (
	"context"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
)

// bulkCounts is a bulk command's output. MovedOn counts claims that changed concurrently.
type bulkCounts struct {
	Matched uint64 `json:"matched"`
	Changed uint64 `json:"changed"`
	MovedOn uint64 `json:"movedOn"`
	DryRun  bool   `json:"dryRun"`
}

func newBulkClaimAction(sys *system.System, verb claimVerb) *cobra.Command {
	var c claimActionCommand
	req := &warifuv1.ResolveClaimsRequest{Action: verb.action}
	var states, outcomes []string
	var age string
	cmd := &cobra.Command{
		Use: verb.name + "-all CONSUMER", Short: verb.shortAll, Args: cobra.ExactArgs(1),
		Long: `Runs 'warifu claims ` + verb.name + `' on every claim of a consumer that matches the filters.

` + verb.long + `

The command counts the matching claims and asks for confirmation. Claims that change
in the meantime are skipped and counted, and the exit code is then 7. If the command
is interrupted, run it again to process the claims that still match.`,
		Example:           verb.exampleAll,
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
	}
	c.bind(sys, verb, cmd)
	cmd.Flags().StringSliceVar(&states, "states", nil, "only these states (required): "+claimStateNames)
	cmd.Flags().StringVar(&req.EventIdPrefix, "prefix", "", "only event IDs with this prefix")
	bindAge(cmd, &age)
	completeStates(cmd, "states")
	if verb.action == warifuv1.BulkAction_BULK_ACTION_FORGET { // resolve and retry apply only to claims without an outcome
		bindOutcomes(cmd, "outcomes", &outcomes)
	}
	bindAttempts(cmd, &req.AttemptsMin)
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		if len(states) == 0 {
			return exit.Usagef("--states is required: pass one or more of %s", claimStateNames)
		}
		if req.States, err = parseEnums[warifuv1.State]("--states", states, "STATE_", warifuv1.State_value, claimStateNames); err != nil {
			return err
		}
		if req.AgeMin, err = parseAge(age); err != nil {
			return err
		}
		if req.Outcomes, err = parseOutcomes("--outcomes", outcomes); err != nil {
			return err
		}
		if req.Completion, err = c.prepare(); err != nil {
			return err
		}
		req.Tenant, req.Consumer, req.Reason = c.client.Tenant(), args[0], c.change.Reason
		return c.runBulk(cmd.Context(), req)
	}
	return cmd
}

func (c *claimActionCommand) runBulk(ctx context.Context, req *warifuv1.ResolveClaimsRequest) error {
	counted, err := c.sendPages(ctx, req, true)
	if err != nil {
		return err
	}
	output.Row(c.sys.Stderr, fmt.Sprintf("%d claims of %s match", counted.Matched, output.Plain(req.GetConsumer())))
	if c.change.DryRun || counted.Matched == 0 {
		counted.DryRun = c.change.DryRun
		return c.printCounts(counted)
	}
	if err := c.change.Confirm(req.GetConsumer()); err != nil {
		return err
	}
	done, err := c.sendPages(ctx, req, false)
	if err != nil {
		return exit.With(exit.CodeOf(err),
			fmt.Errorf("stopped after %d claims: %w\nrun the command again to process the claims that still match", done.Changed, err))
	}
	if err := c.printCounts(done); err != nil {
		return err
	}
	if done.MovedOn > 0 {
		return exit.With(exit.Conflict, fmt.Errorf("%d claims changed concurrently and were skipped; check them with 'warifu claims list'", done.MovedOn))
	}
	return nil
}

// sendPages sends one request per page. On an error, it also returns the counts so far.
func (c *claimActionCommand) sendPages(ctx context.Context, req *warifuv1.ResolveClaimsRequest, dryRun bool) (bulkCounts, error) {
	var sum bulkCounts
	request := proto.CloneOf(req)
	request.DryRun = dryRun
	status, advice := "changing claims", "run the command again to process the claims that still match"
	if dryRun {
		status, advice = "counting", "nothing has been changed; --prefix, or --states without COMPLETED, narrows the search"
	}
	work := task.Start(c.sys, status, advice)
	defer work.Stop()
	var scanned int64
	for {
		resp, err := client.CallOnce(ctx, &c.client, c.api.ResolveClaims, request)
		if err != nil {
			return sum, err
		}
		sum.Matched += uint64(resp.GetMatched())
		sum.Changed += uint64(resp.GetChanged())
		sum.MovedOn += uint64(resp.GetMovedOn())
		scanned += int64(resp.GetScanned())
		work.Setf("%s: %s", status, client.SearchStatus(int64(sum.Matched), scanned)) //nolint:gosec // a count of claims
		next := resp.GetNextPageToken()
		if next == "" {
			return sum, nil
		}
		if next == request.GetPageToken() {
			return sum, client.ErrSamePage
		}
		request.PageToken = next
	}
}

func (c *claimActionCommand) printCounts(counts bulkCounts) error {
	return c.out.Write(c.sys.Stdout, counts, func(w io.Writer) {
		output.Row(w, "matched", strconv.FormatUint(counts.Matched, 10))
		output.Row(w, "changed", strconv.FormatUint(counts.Changed, 10))
		output.Row(w, "skipped", strconv.FormatUint(counts.MovedOn, 10))
	})
}
