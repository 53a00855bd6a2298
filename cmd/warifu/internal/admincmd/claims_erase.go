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
)

type eraseCommand struct {
	baseCommand
	fence int64
}

func newClaimsErase(sys *system.System) *cobra.Command {
	var c eraseCommand
	cmd := &cobra.Command{
		Use: "erase CONSUMER EVENT_ID", Short: "Delete an event with its history; it can then run again", Args: cobra.ExactArgs(2),
		Long: `Deletes a consumer's result, history, findings, assignment and queued webhooks for an
event. If the event is delivered again, it runs again. A background job removes the
event ID itself, by default within about an hour.

The command needs the admin:tenant scope, and fails while a worker holds the lease.
Audit entries about the event stay, without its ID and idempotency key.

If the record has expired, the command erases what is left of the event. If nothing
matches the consumer and the event ID, the exit code is 5.`,
		Example: `  warifu claims erase payments order-1042 --dry-run
  warifu claims erase payments order-1042 --reason "case 4711"`,
		ValidArgsFunction: c.client.CompleteFirst(c.client.CompleteConsumers),
		RunE:              func(cmd *cobra.Command, args []string) error { return c.run(cmd.Context(), args[0], args[1]) },
	}
	c.sys = sys
	c.client.Bind(sys, cmd)
	c.client.BindTenant(cmd)
	c.out.Bind(cmd)
	c.change.BindReason(sys, cmd)
	cmd.Flags().Int64Var(&c.fence, "expected-fence", 0, "fail if the claim has another fencing token (default: the token that the command reads first)")
	return cmd
}

func (c *eraseCommand) run(ctx context.Context, consumer, eventID string) error {
	if err := c.out.Validate(); err != nil {
		return err
	}
	conn, err := c.client.Connection()
	if err != nil {
		return err
	}
	if err := c.change.Prepare(); err != nil {
		return err
	}
	erase := func(fence int64, dryRun bool) (*warifuv1.EraseEventResponse, error) {
		return client.Call(ctx, &c.client, warifuv1connect.NewErasureServiceClient(conn).EraseEvent, &warifuv1.EraseEventRequest{
			Tenant: c.client.Tenant(), Consumer: consumer, EventId: eventID, ExpectedFence: fence, Reason: c.change.Reason, DryRun: dryRun,
		})
	}
	res, err := erase(c.fence, true)
	if err != nil {
		return err
	}
	subject, matched := output.Plain(eventID)+" of "+output.Plain(consumer), eraseMatched(res)
	switch {
	case res.GetState() != warifuv1.State_STATE_ABSENT:
		output.Row(c.sys.Stderr, fmt.Sprintf("%s is %s, with fence %d", subject, output.Enum(res.GetState(), "STATE_"), res.GetFence()))
	case matched:
		output.Row(c.sys.Stderr, subject+" has no record, but its deliveries or findings are left")
	default:
		output.Row(c.sys.Stderr, subject+" has no record, and no trace of it was found")
	}
	if matched {
		output.Row(c.sys.Stderr, "- "+output.Plain(res.GetWarning()))
	}
	summary := "dry run: nothing was changed"
	// The erasure runs even without a match, because servers may still hold traces in their buffers.
	if !c.change.DryRun {
		if err := c.change.Confirm(eventID); err != nil {
			return err
		}
		if res, err = erase(res.GetFence(), false); err != nil {
			return err
		}
		summary = "erased; job " + output.Plain(res.GetJobId()) + " will remove the event ID"
	}
	if !matched && !eraseMatched(res) {
		return exit.With(exit.NotFound, errors.New("nothing matched; the consumer and the event ID must match exactly; `warifu claims explain` searches all consumers"))
	}
	return client.PrintMessage(c.sys, &c.out, res, func(w io.Writer) { output.Row(w, summary) })
}

func eraseMatched(res *warifuv1.EraseEventResponse) bool {
	return res.GetState() != warifuv1.State_STATE_ABSENT || res.GetTracesFound()
}
