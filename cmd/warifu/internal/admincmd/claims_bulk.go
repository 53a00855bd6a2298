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

// bulkRoundMax limits the claims that one confirmation covers, because they are kept in memory.
const bulkRoundMax = 250_000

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

The command counts the matching claims and asks for confirmation. It changes only the
claims that it counted. Those that change in the meantime are skipped, and the exit code
is then 7. It asks again after each 250,000 claims. If the command is interrupted, run it
again to process the claims that still match.`,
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
		req.Tenant, req.Consumer, req.Reason, req.SkipSteps = c.client.Tenant(), args[0], c.change.Reason, c.result.skipSteps
		return c.runBulk(cmd.Context(), req)
	}
	return cmd
}

func (c *claimActionCommand) runBulk(ctx context.Context, req *warifuv1.ResolveClaimsRequest) error {
	sum := bulkCounts{DryRun: c.change.DryRun}
	for token := ""; ; {
		round, err := c.countRound(ctx, req, token)
		if err == nil {
			err = c.applyRound(ctx, req, round, &sum)
		}
		if err != nil {
			return sum.stoppedBy(err)
		}
		if token = round.next; token == "" {
			break
		}
	}
	if err := c.printCounts(sum); err != nil {
		return err
	}
	if sum.MovedOn > 0 {
		return exit.With(exit.Conflict, fmt.Errorf("%d claims changed concurrently and were skipped; check them with 'warifu claims list'", sum.MovedOn))
	}
	return nil
}

// stoppedBy adds to an error what the command had done before it.
func (sum *bulkCounts) stoppedBy(err error) error {
	if sum.Matched == 0 {
		return err
	}
	return exit.With(exit.CodeOf(err),
		fmt.Errorf("stopped after %d claims: %w\nrun the command again to process the claims that still match", sum.Changed, err))
}

// bulkRound holds the claims that one confirmation covers.
type bulkRound struct {
	pages    [][]*warifuv1.ClaimVersion // none under --dry-run
	matched  uint64
	halfDone uint64 // the matching claims whose remaining steps a completion skips
	next     string // the page token of the next round, if there is one
}

// countRound reads the matching claims from a page token on. A dry run keeps no claims, so it counts all.
func (c *claimActionCommand) countRound(ctx context.Context, req *warifuv1.ResolveClaimsRequest, token string) (*bulkRound, error) {
	request := proto.CloneOf(req)
	request.DryRun = true
	work := task.Start(c.sys, "counting", "counting changes nothing; --prefix, or --states without COMPLETED, narrows the search")
	defer work.Stop()
	round := &bulkRound{next: token}
	for scanned := int64(0); ; {
		request.PageToken = round.next
		resp, err := client.CallPaced(ctx, &c.client, c.api.ResolveClaims, request)
		if err != nil {
			return nil, err
		}
		if !c.change.DryRun && resp.GetMatched() > 0 {
			if len(resp.GetClaims()) == 0 { // 0.2.0 ignores the list of claims, and would change all that match
				return nil, exit.With(exit.Precondition, fmt.Errorf("the server cannot limit a change to the counted claims: %w", client.ErrOldServer))
			}
			round.pages = append(round.pages, resp.GetClaims())
		}
		round.matched += uint64(resp.GetMatched())
		round.halfDone += uint64(resp.GetHalfDone())
		scanned += int64(resp.GetScanned())
		work.Setf("counting: %s", client.SearchStatus(int64(round.matched), scanned)) //nolint:gosec // a count of claims
		switch round.next = resp.GetNextPageToken(); {
		case round.next == "", !c.change.DryRun && round.matched >= bulkRoundMax:
			return round, nil
		case round.next == request.GetPageToken():
			return nil, client.ErrSamePage
		}
	}
}

// applyRound asks for confirmation, changes the round's claims and adds them to sum.
func (c *claimActionCommand) applyRound(ctx context.Context, req *warifuv1.ResolveClaimsRequest, round *bulkRound, sum *bulkCounts) error {
	output.Row(c.sys.Stderr, fmt.Sprintf("%d claims of %s match", round.matched, output.Plain(req.GetConsumer())))
	if round.halfDone > 0 {
		output.Row(c.sys.Stderr, fmt.Sprintf("- half done: %d; their remaining steps will never run, but a retry would continue them", round.halfDone))
	}
	if round.next != "" {
		output.Row(c.sys.Stderr, "- more may match; the command counts them after it has changed these")
	}
	if len(round.pages) > 0 {
		if err := c.change.Confirm(req.GetConsumer()); err != nil {
			return err
		}
	}
	sum.Matched += round.matched
	work := task.Start(c.sys, "changing claims", "run the command again to process the claims that still match")
	defer work.Stop()
	for _, page := range round.pages {
		// A resend is safe, because each claim is named with its fencing token and state.
		resp, err := client.CallPaced(ctx, &c.client, c.api.ResolveClaims, &warifuv1.ResolveClaimsRequest{
			Tenant: req.GetTenant(), Consumer: req.GetConsumer(), Action: req.GetAction(), Completion: req.GetCompletion(), Reason: req.GetReason(), Claims: page,
			SkipSteps: req.GetSkipSteps(),
		})
		if err != nil {
			return err
		}
		sum.Changed += uint64(resp.GetChanged())
		sum.MovedOn += uint64(resp.GetMovedOn())
		work.Setf("changing claims: %d of %d", sum.Changed+sum.MovedOn, sum.Matched)
	}
	return nil
}

func (c *claimActionCommand) printCounts(counts bulkCounts) error {
	return c.out.Write(c.sys.Stdout, counts, func(w io.Writer) {
		output.Row(w, "matched", strconv.FormatUint(counts.Matched, 10))
		output.Row(w, "changed", strconv.FormatUint(counts.Changed, 10))
		output.Row(w, "skipped", strconv.FormatUint(counts.MovedOn, 10))
	})
}
