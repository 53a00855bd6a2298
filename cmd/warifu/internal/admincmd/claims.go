package admincmd

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/internal/input"
)

// ClaimsCommand returns `warifu claims`.
func ClaimsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "claims", Short: "Inspect claims and resolve those in doubt", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A claim is the record of one event for one consumer. It is in doubt when the server
cannot tell whether the work happened and the policy forbids another attempt. Check
the downstream system, then use 'resolve' if the work happened or 'retry' if it did not.`,
		Example: `  warifu claims explain order-1042
  warifu claims list --state IN_DOUBT
  warifu claims get payments order-1042
  warifu claims retry payments order-1042 --reason "the provider has no such charge"`,
	}
	cmd.AddCommand(newClaimsExplain(sys), newClaimsGet(sys), newClaimsList(sys), newClaimsHash(sys), newClaimsErase(sys))
	cmd.AddCommand(newClaimsExport(sys), newClaimsResolveFile(sys))
	for _, verb := range []claimVerb{resolveVerb, retryVerb, forgetVerb} {
		cmd.AddCommand(newClaimAction(sys, verb), newBulkClaimAction(sys, verb))
	}
	return cmd
}

func newClaimsGet(sys *system.System) *cobra.Command {
	var remote client.Flags
	var out output.Flag
	cmd := &cobra.Command{
		Use: "get CONSUMER EVENT_ID", Short: "Show the claim for one event", Args: cobra.ExactArgs(2),
		Long: `Shows the claim for one event, including its steps and its stored result. Results are
omitted when a tenant is selected, as it must be with a platform admin key. The exit
code is 5 if there is no such claim.`,
		Example: `  warifu claims get payments order-1042
  warifu claims get payments order-1042 --tenant shop -o json`,
		ValidArgsFunction: remote.CompleteFirst(remote.CompleteConsumers),
	}
	remote.Bind(sys, cmd)
	remote.BindTenant(cmd)
	out.Bind(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		rec, err := getClaim(cmd.Context(), &remote, args[0], args[1])
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &out, rec, func(w io.Writer) { describeClaim(w, rec, remote.Tenant() == "") })
	}
	return cmd
}

// getClaim fetches one record. With --tenant it calls ListClaims, as Lookup cannot select a tenant.
func getClaim(ctx context.Context, remote *client.Flags, consumer, eventID string) (*warifuv1.ClaimRecord, error) {
	if remote.Tenant() != "" {
		api, err := remote.ClaimAdmin()
		if err != nil {
			return nil, err
		}
		return findClaim(ctx, remote, api, consumer, eventID)
	}
	api, err := remote.Claims()
	if err != nil {
		return nil, err
	}
	reply, err := client.Call(ctx, remote, api.Lookup, &warifuv1.LookupRequest{Consumer: consumer, EventId: eventID})
	if err != nil {
		return nil, err
	}
	if reply.GetRecord().GetState() == warifuv1.State_STATE_ABSENT {
		return nil, claimNotFound(consumer, eventID)
	}
	return reply.GetRecord(), nil
}

func claimNotFound(consumer, eventID string) error {
	return exit.With(exit.NotFound, fmt.Errorf("no claim found for event %s of consumer %s; `warifu claims explain` also searches other consumers and idempotency keys",
		output.Plain(eventID), output.Plain(consumer)))
}

// describeClaim prints a record. withResult is false if the response omits result bodies.
func describeClaim(w io.Writer, r *warifuv1.ClaimRecord, withResult bool) {
	output.Row(w, "consumer", output.Plain(r.GetConsumer()))
	output.Row(w, "event ID", output.Plain(r.GetEventId()))
	printDescription(w, "", r)
	output.Row(w, "state", output.Enum(r.GetState(), "STATE_"))
	output.Row(w, "attempt", fmt.Sprintf("%d, %s", r.GetAttempt(), r.GetAttemptId()))
	if r.GetTakeover() != warifuv1.Takeover_TAKEOVER_UNSPECIFIED {
		output.Row(w, "takeover", output.Enum(r.GetTakeover(), "TAKEOVER_"))
	}
	printProgress(w, r)
	output.Row(w, "fence", strconv.FormatInt(r.GetFence(), 10))
	output.Row(w, "digests", output.OrDash(output.Plain(strings.Join(r.GetDigestSchemes(), ", "))))
	output.Row(w, "event time", output.Time(r.GetEventTime()))
	output.Row(w, "claimed", output.Time(r.GetClaimedAt()))
	output.Row(w, "granted", output.Time(r.GetGrantedAt()))
	output.Row(w, "lease until", output.Time(r.GetLeaseUntil()))
	output.Row(w, "on lease loss", output.Enum(r.GetOnLeaseLoss(), "ON_LEASE_LOSS_"))
	output.Row(w, "expires", output.Time(r.GetExpiresAt()))
	printSteps(w, "", r)
	stored := r.GetResult()
	if stored == nil {
		return
	}
	output.Row(w, "completed", output.Time(stored.GetCompletedAt()))
	output.Row(w, "outcome", output.Enum(stored.GetOutcome(), "OUTCOME_"))
	output.Row(w, "content type", output.OrDash(output.Plain(stored.GetContentType())))
	for name, value := range stored.GetMetadata() {
		output.Row(w, "metadata "+output.Plain(name), output.Plain(value))
	}
	if stored.GetResultOmitted() != warifuv1.ResultOmitted_RESULT_OMITTED_UNSPECIFIED {
		output.Row(w, "result", "omitted: "+output.Enum(stored.GetResultOmitted(), "RESULT_OMITTED_"))
		return
	}
	if !withResult {
		output.Row(w, "result", "not shown")
		return
	}
	output.Row(w, "result", format.Size(float64(len(stored.GetResult())))+": "+preview(stored.GetResult()))
}

func printDescription(w io.Writer, indent string, r *warifuv1.ClaimRecord) {
	if r.GetOperation() != "" {
		output.Row(w, indent+"operation", output.Plain(r.GetOperation()))
	}
	if r.GetReference() != "" {
		output.Row(w, indent+"reference", output.Plain(r.GetReference()))
	}
}

const claimStateNames = "IN_PROGRESS, RELEASED, IN_DOUBT, COMPLETED, FORGOTTEN"

func newClaimsList(sys *system.System) *cobra.Command {
	var remote client.Flags
	var out output.Flag
	list := client.ListFlags{Narrow: "--consumer, --prefix or a --state other than COMPLETED narrows the search"}
	var req warifuv1.ListClaimsRequest
	var states, outcomes []string
	var age string
	cmd := &cobra.Command{
		Use: "list", Short: "List claims, ordered by consumer and event ID", Args: cobra.NoArgs,
		Long: `Lists claims, ordered by consumer and event ID. --consumer, --prefix and every state but
COMPLETED have an index. With the other filters, the server may have to read every record.
A slow list shows its progress on standard error. If you interrupt it, it prints a token
for --resume-from.

PROGRESS shows whether the attempt has failed, the event's steps, its crashes and its
next run. The consumer loop's bookkeeping records are left out, unless --prefix is the
whole ID of one.`,
		Example: `  warifu claims list --state IN_DOUBT
  warifu claims list --consumer payments --prefix order- --age 36h
  warifu claims list --reference customer-key-4711`,
	}
	remote.Bind(sys, cmd)
	remote.BindTenant(cmd)
	out.Bind(cmd)
	list.Bind(cmd, claimsLimitDefault)
	cmd.Flags().StringVar(&req.Consumer, "consumer", "", "only claims of this consumer")
	cmd.Flags().StringVar(&req.EventIdPrefix, "prefix", "", "only event IDs with this prefix (requires --consumer)")
	cmd.Flags().StringVar(&req.Reference, "reference", "", "only unfinished claims with this idempotency key or sender's event ID")
	cmd.Flags().StringSliceVar(&states, "state", nil, "only these states: "+claimStateNames)
	bindAge(cmd, &age)
	completeStates(cmd, "state")
	bindOutcomes(cmd, "outcome", &outcomes)
	bindAttempts(cmd, &req.AttemptsMin)
	_ = cmd.RegisterFlagCompletionFunc("consumer", remote.CompleteConsumers)
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if cmd.Flags().Changed("reference") && req.GetReference() == "" {
			return exit.Usagef("--reference must not be empty")
		}
		if req.States, err = parseEnums[warifuv1.State]("--state", states, "STATE_", warifuv1.State_value, claimStateNames); err != nil {
			return err
		}
		if req.AgeMin, err = parseAge(age); err != nil {
			return err
		}
		if req.Outcomes, err = parseOutcomes("--outcome", outcomes); err != nil {
			return err
		}
		api, err := prepareList(&out, &list, remote.ClaimAdmin)
		if err != nil {
			return err
		}
		req.Tenant = remote.Tenant()
		fetch := func(size uint32, token string) (*warifuv1.ListClaimsResponse, error) {
			req.PageSize, req.PageToken = size, token
			return client.Call(cmd.Context(), &remote, api.ListClaims, &req)
		}
		return client.PrintList(sys, &list, &out, fetch, (*warifuv1.ListClaimsResponse).GetClaims,
			[]string{"CONSUMER", "EVENT ID", "STATE", "ATTEMPT", "FENCE", "CLAIMED", "LEASE UNTIL", "EXPIRES", "OPERATION", "REFERENCE", "PROGRESS"}, func(r *warifuv1.ClaimRecord) []string {
				return []string{
					output.Plain(r.GetConsumer()), output.Plain(r.GetEventId()), output.Enum(r.GetState(), "STATE_"), strconv.FormatUint(uint64(r.GetAttempt()), 10),
					output.Number(r.GetFence()), output.Time(r.GetClaimedAt()), output.Time(r.GetLeaseUntil()), output.Time(r.GetExpiresAt()),
					output.OrDash(output.Plain(r.GetOperation())), output.OrDash(output.Plain(r.GetReference())), output.OrDash(progressText(r)),
				}
			})
	}
	return cmd
}

const claimsLimitDefault = 50

func completeStates(cmd *cobra.Command, flag string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(strings.Split(claimStateNames, ", "), cobra.ShellCompDirectiveNoFileComp))
}

const outcomeNames = "SUCCEEDED, REJECTED"

func bindAge(cmd *cobra.Command, age *string) {
	cmd.Flags().StringVar(age, "age", "", "only events first claimed at least this `duration` ago, such as 36h or 7d")
}

func bindAttempts(cmd *cobra.Command, attemptsMin *uint32) {
	cmd.Flags().Uint32Var(attemptsMin, "attempts-min", 0, "only claims with at least this many attempts")
}

func bindOutcomes(cmd *cobra.Command, flag string, outcomes *[]string) {
	cmd.Flags().StringSliceVar(outcomes, flag, nil, "only completed claims with these outcomes: "+outcomeNames)
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(strings.Split(outcomeNames, ", "), cobra.ShellCompDirectiveNoFileComp))
}

func parseOutcomes(flag string, names []string) ([]warifuv1.Outcome, error) {
	return parseEnums[warifuv1.Outcome](flag, names, "OUTCOME_", warifuv1.Outcome_value, outcomeNames)
}

func parseAge(text string) (*durationpb.Duration, error) {
	if text == "" {
		return nil, nil
	}
	d, err := input.Duration(text)
	if err != nil || d < 0 {
		return nil, exit.Usagef("--age must be a duration such as 36h or 7d, not %q", text)
	}
	return durationpb.New(d), nil
}

// previewBytes is how much of a result a table shows.
const previewBytes = 200

func preview(b []byte) string {
	if len(b) <= previewBytes {
		return strconv.Quote(string(b))
	}
	return strconv.Quote(string(b[:previewBytes])) + "..."
}
