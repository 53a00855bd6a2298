package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/sdk/go/shared/readlimit"
	"github.com/warifu/warifu/storage/claim"
)

// claimVerb describes an operator action on claims: resolve, retry or forget.
type claimVerb struct {
	name, short, long, example string
	longOne                    string // follows long, except for the bulk command
	shortAll, exampleAll       string // for the bulk command
	action                     warifuv1.BulkAction
}

var resolveVerb = claimVerb{
	name: "resolve", action: warifuv1.BulkAction_BULK_ACTION_COMPLETE,
	short:    "Complete an in-doubt claim whose work happened",
	shortAll: "Complete all matching claims of a consumer",
	long: `Resolving completes a claim whose outcome is unknown. Use it when you have confirmed
that the work happened. Duplicates then receive the result that you pass here.`,
	longOne: `

With --unfinished, the claim may also be IN_PROGRESS or RELEASED. Use it for work that
finished without a recorded completion, or to skip an event that keeps failing. It
does not stop a handler that is running.

With --step, the command resolves only that step, or corrects its result if it has
finished. The result must be JSON. The next delivery runs the remaining steps.
Completing the whole event skips them, so it needs --skip-steps while a step is open.`,
	example: `  warifu claims resolve payments order-1042 --reason "the provider shows the charge"
  warifu claims resolve payments order-1042 --result-file charge.json --content-type application/json
  warifu claims resolve orders order-17 --step charge --result '"ch_81"' --reason "found the charge"
  warifu claims resolve orders order-17 --unfinished --reason "finished at shutdown"`,
	exampleAll: `  warifu claims resolve-all payments --states IN_DOUBT --age 1d --dry-run
  warifu claims resolve-all payments --states IN_DOUBT --age 1d --reason "matched the provider's report"`,
}

var retryVerb = claimVerb{
	name: "retry", action: warifuv1.BulkAction_BULK_ACTION_RETRY,
	short:    "Let an event run again that is in doubt, waiting or given up",
	shortAll: "Release all matching claims of a consumer so that the events can run again",
	long: `Retrying releases a claim whose outcome is unknown, so the next claim of the event is
granted. If the work already happened, it will happen twice.

It also clears the event's crashes and its retry schedule, even if the claim is already
RELEASED. A worker that holds the message notices that within about a minute. A parked
message runs when it is next delivered. A dead-lettered message is not sent again.

Open steps run again, and finished ones do not.`,
	longOne: ` With --step, only that open step is retried.`,
	example: `  warifu claims retry payments order-1042 --reason "the provider has no such charge"
  warifu claims retry orders order-17 --step charge --reason "no charge found"
  warifu claims retry orders order-17 --reason "fixed the crash"`,
	exampleAll: `  warifu claims retry-all emails --states IN_DOUBT --dry-run
  warifu claims retry-all emails --states IN_DOUBT --reason "the mail server was down"
  warifu claims retry-all orders --states RELEASED --reason "deployed the fix"`,
}

var forgetVerb = claimVerb{
	name: "forget", action: warifuv1.BulkAction_BULK_ACTION_FORGET,
	short:    "Delete a claim's digests and result so that the event can run again",
	shortAll: "Delete the digests and results of all matching claims of a consumer",
	long: `Forgetting deletes a claim's digests and result but keeps its fencing token. The next
claim of the event is granted. If the work already happened, it will happen twice.`,
	example: `  warifu claims forget reports 2027-01-31 --reason "rebuild the report"`,
	exampleAll: `  warifu claims forget-all imports --states COMPLETED --outcomes REJECTED --dry-run
  warifu claims forget-all imports --states COMPLETED --outcomes REJECTED --reason "fixed the parser"`,
}

type completionFlags struct {
	outcome, text, file, contentType string
	metadata                         map[string]string
	used, skipSteps                  bool
}

func (f *completionFlags) bind(cmd *cobra.Command, verb claimVerb) {
	if f.used = verb.action == warifuv1.BulkAction_BULK_ACTION_COMPLETE; !f.used {
		return
	}
	cmd.Flags().StringVar(&f.outcome, "outcome", "SUCCEEDED", "outcome to store: SUCCEEDED or REJECTED")
	cmd.Flags().StringVar(&f.text, "result", "", "result to store, as text")
	cmd.Flags().StringVar(&f.file, "result-file", "", "`file` with the result to store, up to 512 KiB")
	cmd.Flags().StringVar(&f.contentType, "content-type", "", "media type of the result, such as application/json")
	cmd.Flags().StringToStringVar(&f.metadata, "metadata", nil, "`NAME=VALUE` pair to store with the result (repeatable)")
	bindSkipSteps(cmd, &f.skipSteps)
	cmd.MarkFlagsMutuallyExclusive("result", "result-file")
	_ = cmd.RegisterFlagCompletionFunc("outcome", cobra.FixedCompletions([]string{"SUCCEEDED", "REJECTED"}, cobra.ShellCompDirectiveNoFileComp))
}

// message builds the completion, or returns nil for verbs that store no result.
func (f *completionFlags) message() (*warifuv1.Completion, error) {
	if !f.used {
		return nil, nil
	}
	outcomes, err := parseEnums[warifuv1.Outcome]("--outcome", []string{f.outcome}, "OUTCOME_", warifuv1.Outcome_value, "SUCCEEDED, REJECTED")
	if err != nil {
		return nil, err
	}
	c := &warifuv1.Completion{Outcome: outcomes[0], Result: []byte(f.text), ContentType: f.contentType, Metadata: f.metadata}
	if f.file != "" {
		if c.Result, err = readlimit.File(f.file, claim.ResultBytesMax); err != nil {
			return nil, exit.With(exit.Usage, fmt.Errorf("--result-file: %w", err))
		}
	}
	return c, nil
}

// claimActionCommand runs a claimVerb on one claim or in bulk.
type claimActionCommand struct {
	baseCommand
	verb       claimVerb
	result     completionFlags
	fence      int64
	unfinished bool
	step       string
	api        warifuv1connect.ClaimAdminServiceClient
}

func (c *claimActionCommand) bind(sys *system.System, verb claimVerb, cmd *cobra.Command) {
	c.sys, c.verb = sys, verb
	c.client.Bind(sys, cmd)
	c.client.BindTenant(cmd)
	c.out.Bind(cmd)
	c.change.BindReason(sys, cmd)
	c.result.bind(cmd, verb)
}

func (c *claimActionCommand) prepare() (result *warifuv1.Completion, err error) {
	if err := c.out.Validate(); err != nil {
		return nil, err
	}
	if result, err = c.result.message(); err != nil {
		return nil, err
	}
	if c.api, err = c.client.ClaimAdmin(); err != nil {
		return nil, err
	}
	return result, c.change.Prepare()
}

func newClaimAction(sys *system.System, verb claimVerb) *cobra.Command {
	var c claimActionCommand
	cmd := &cobra.Command{
		Use: verb.name + " CONSUMER EVENT_ID", Short: verb.short, Args: cobra.ExactArgs(2),
		Long: verb.long + verb.longOne + `

The command shows the claim and asks for confirmation. If the claim changes in the
meantime, the command does not modify it and exits with code 7.`,
		Example:           verb.example,
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
	}
	c.bind(sys, verb, cmd)
	cmd.Flags().Int64Var(&c.fence, "expected-fence", 0, "fail unless the claim has this fencing token (default: the token that the command reads first)")
	if verb.action == warifuv1.BulkAction_BULK_ACTION_COMPLETE {
		cmd.Flags().BoolVar(&c.unfinished, "unfinished", false, "also accept a claim that is IN_PROGRESS or RELEASED")
	}
	c.bindStep(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.checkStepFlags(cmd); err != nil {
			return err
		}
		result, err := c.prepare()
		if err != nil {
			return err
		}
		return c.runOne(cmd.Context(), args[0], args[1], result)
	}
	return cmd
}

func (c *claimActionCommand) runOne(ctx context.Context, consumer, eventID string, result *warifuv1.Completion) error {
	rec, err := findClaim(ctx, &c.client, c.api, consumer, eventID)
	if err != nil {
		return err
	}
	if c.fence != 0 && c.fence != rec.GetFence() {
		return exit.With(exit.Conflict,
			fmt.Errorf("the claim has fencing token %d, not %d; nothing was changed; check it with 'warifu claims get'", rec.GetFence(), c.fence))
	}
	output.Row(c.sys.Stderr, fmt.Sprintf("%s of %s is %s: attempt %d, fence %d, granted %s", output.Plain(eventID), output.Plain(consumer),
		output.Enum(rec.GetState(), "STATE_"), rec.GetAttempt(), rec.GetFence(), output.Time(rec.GetGrantedAt())))
	if err := c.checkResolvable(rec.GetState()); err != nil {
		return exit.With(exit.Conflict, err)
	}
	if err := c.checkSteps(rec, result); err != nil {
		return err
	}
	c.printConsequences(rec)
	c.printStepConsequences(rec)
	if c.change.DryRun {
		output.Row(c.sys.Stderr, "dry run: nothing was changed")
	} else {
		if err := c.change.Confirm(eventID); err != nil {
			return err
		}
		if rec, err = c.send(ctx, rec, result); err != nil {
			return err
		}
	}
	return client.PrintMessage(c.sys, &c.out, rec, func(w io.Writer) { describeClaim(w, rec, false) })
}

// printConsequences says what the action means for the attempt and for the event's progress.
func (c *claimActionCommand) printConsequences(rec *warifuv1.ClaimRecord) {
	switch {
	case rec.GetFailed():
		output.Row(c.sys.Stderr, "- the attempt has failed, and may have done part of the work")
	case rec.GetState() == warifuv1.State_STATE_IN_PROGRESS && rec.GetLeaseUntil().AsTime().Before(c.sys.Now()):
		output.Row(c.sys.Stderr, fmt.Sprintf("- the lease expired at %s without a report; its worker may have done part of the work", output.Time(rec.GetLeaseUntil())))
	case rec.GetState() == warifuv1.State_STATE_IN_PROGRESS:
		output.Row(c.sys.Stderr, fmt.Sprintf("- a worker holds the lease until %s; it may still do the work, but cannot complete the claim after this change",
			output.Time(rec.GetLeaseUntil())))
	}
	switch {
	case c.verb.action != warifuv1.BulkAction_BULK_ACTION_RETRY:
	case rec.GetProgress() != nil:
		output.Row(c.sys.Stderr, "- the retry clears the event's crashes and its schedule, so that the next delivery runs; it does not replay a dead letter")
	case rec.GetState() == warifuv1.State_STATE_RELEASED:
		output.Row(c.sys.Stderr, "- the claim has no crashes and no schedule to clear")
	}
}

// checkResolvable explains a refusal before the command asks for confirmation.
func (c *claimActionCommand) checkResolvable(state warifuv1.State) error {
	pending := state == warifuv1.State_STATE_IN_PROGRESS || state == warifuv1.State_STATE_RELEASED
	switch {
	case c.verb.action != warifuv1.BulkAction_BULK_ACTION_COMPLETE, c.step != "":
		return nil
	case state == warifuv1.State_STATE_FORGOTTEN:
		return errors.New("the claim was forgotten, so there is no attempt to complete; nothing was changed")
	case pending && !c.unfinished:
		return errors.New("the claim is not in doubt; nothing was changed; pass --unfinished to complete it anyway, so that the event does not run again")
	}
	return nil
}

// send applies the action only if the claim still has rec's fencing token and state, which makes
// retries safe.
func (c *claimActionCommand) send(ctx context.Context, rec *warifuv1.ClaimRecord, result *warifuv1.Completion) (*warifuv1.ClaimRecord, error) {
	tenant, consumer, eventID, reason := c.client.Tenant(), rec.GetConsumer(), rec.GetEventId(), c.change.Reason
	if c.verb.action == warifuv1.BulkAction_BULK_ACTION_FORGET {
		resp, err := client.Call(ctx, &c.client, c.api.ForgetClaim, &warifuv1.ForgetClaimRequest{
			Tenant: tenant, Consumer: consumer, EventId: eventID, ExpectedFence: rec.GetFence(), ExpectedState: rec.GetState(), Reason: reason,
		})
		return resp.GetRecord(), err
	}
	req := &warifuv1.ResolveClaimRequest{
		Tenant: tenant, Consumer: consumer, EventId: eventID, Resolution: c.resolution(rec), Completion: result,
		ExpectedFence: rec.GetFence(), ExpectedState: rec.GetState(), Reason: reason, Unfinished: c.unfinished, SkipSteps: c.result.skipSteps,
	}
	if c.step != "" {
		req.Step, req.StepResult, req.Completion = c.step, result.GetResult(), nil
	}
	resp, err := client.Call(ctx, &c.client, c.api.ResolveClaim, req)
	return resp.GetRecord(), err
}

// findPagesMax limits how many pages findClaim skips because they hold only expired records.
const findPagesMax = 100

// findClaim fetches one record through ListClaims, since a platform admin key cannot call Lookup.
// It passes the event ID as a prefix, and an exact match sorts first.
func findClaim(
	ctx context.Context, remote *client.Flags, api warifuv1connect.ClaimAdminServiceClient, consumer, eventID string,
) (*warifuv1.ClaimRecord, error) {
	req := &warifuv1.ListClaimsRequest{Tenant: remote.Tenant(), Consumer: consumer, EventIdPrefix: eventID, PageSize: 1}
	for range findPagesMax {
		page, err := client.Call(ctx, remote, api.ListClaims, req)
		if err != nil {
			return nil, err
		}
		for _, rec := range page.GetClaims() {
			if rec.GetEventId() == eventID {
				return rec, nil
			}
		}
		req.PageToken = page.GetNextPageToken()
		if len(page.GetClaims()) > 0 || req.PageToken == "" {
			break
		}
	}
	return nil, claimNotFound(consumer, eventID)
}
