// Package plancmd implements `warifu plan`, which computes redelivery windows,
// store sizes and capacity. Its tests are in package cli.
package plancmd

import (
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server"
)

// Command returns `warifu plan`.
func Command(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "plan", Short: "Plan redelivery windows, retention, storage and capacity",
		Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Example: `  warifu plan window sqs --message-retention 4d
  warifu plan size --events-per-second 1000 --retention 8d`,
	}
	cmd.AddCommand(newPlanWindow(sys), newPlanSize(sys), newPlanRetention(sys), newPlanCapacity(sys))
	return cmd
}

// printPlan computes and prints a plan. Flags are named after the API's fields, so a validation
// error can name the flag.
func printPlan[R proto.Message](sys *system.System, cmd *cobra.Command, out *output.Flag, plan func() (R, error), table func(io.Writer, R)) error {
	if err := out.Validate(); err != nil {
		return err
	}
	res, err := plan()
	if refused, ok := errors.AsType[*server.PlanError](err); ok {
		lines := make([]string, len(refused.Settings))
		for i, s := range refused.Settings {
			lines[i] = flagOf(cmd, s.Field) + ": " + s.Why
		}
		return exit.Usagef("%s", strings.Join(lines, "\n  "))
	}
	if err != nil {
		return err
	}
	return client.PrintMessage(sys, out, res, func(w io.Writer) { table(w, res) })
}

// flagOf maps a field such as "sqs.message_retention" to "--message-retention". It omits the
// leading dashes if there is no such flag.
func flagOf(cmd *cobra.Command, field string) string {
	name := strings.ReplaceAll(field[strings.LastIndex(field, ".")+1:], "_", "-")
	if cmd.Flags().Lookup(name) != nil {
		return "--" + name
	}
	return name
}

// durationFlag sets a protobuf duration field, and accepts days. The field stays nil if unset.
type durationFlag struct{ to **durationpb.Duration }

func (f durationFlag) Set(text string) error {
	d, err := input.Duration(text)
	if err != nil {
		return err
	}
	*f.to = durationpb.New(d)
	return nil
}

func (f durationFlag) String() string {
	if f.to == nil || *f.to == nil {
		return ""
	}
	return (*f.to).AsDuration().String()
}

func (durationFlag) Type() string { return "duration" }

// durationsFlag is a repeatable flag with comma-separated durations, such as "1m,5m,1h".
type durationsFlag struct{ to *[]*durationpb.Duration }

func (f durationsFlag) Set(text string) error {
	for part := range strings.SplitSeq(text, ",") {
		d, err := input.Duration(strings.TrimSpace(part))
		if err != nil {
			return err
		}
		*f.to = append(*f.to, durationpb.New(d))
	}
	return nil
}

func (f durationsFlag) String() string { return "" }

func (durationsFlag) Type() string { return "durations" }

func formatDuration(d *durationpb.Duration) string {
	return window.Text(d.AsDuration().Round(time.Microsecond))
}
