package client

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"uuid"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// ChangeFlags are the flags of every command that changes something.
type ChangeFlags struct {
	sys             *system.System
	Reason          string
	DryRun          bool
	yes             bool
	ExpectedVersion int64
	id              string
	stdin           *bufio.Reader // buffered across prompts
}

// Bind adds --reason, --dry-run, --yes and --change-id.
func (f *ChangeFlags) Bind(sys *system.System, cmd *cobra.Command) {
	f.BindReason(sys, cmd)
	cmd.Flags().StringVar(&f.id, "change-id", "", "UUID of the change; reuse it to retry a change whose outcome is unknown")
}

// BindVersion adds --expected-version.
func (f *ChangeFlags) BindVersion(cmd *cobra.Command) {
	cmd.Flags().Int64Var(&f.ExpectedVersion, "expected-version", 0, "fail unless this is the current version (default: the version that the command reads first)")
}

// BindReason is like Bind, without --change-id.
func (f *ChangeFlags) BindReason(sys *system.System, cmd *cobra.Command) {
	f.sys = sys
	cmd.Flags().StringVar(&f.Reason, "reason", "", "reason for the audit log, up to 1024 bytes (prompted for on a terminal)")
	cmd.Flags().BoolVar(&f.DryRun, "dry-run", false, "show what would happen and change nothing")
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "skip the confirmation prompt")
}

// ReasonBytesMax is the API's limit on the length of a reason.
const ReasonBytesMax = 1024

// Prepare validates the flags and, at a terminal, prompts for a missing reason. It
// generates the change ID once, so that retries are the same change.
func (f *ChangeFlags) Prepare() error {
	if f.id == "" {
		f.id = uuid.New().String()
	}
	if id, err := uuid.Parse(f.id); err != nil || id == uuid.Nil() {
		return exit.Usagef("--change-id %q is not a UUID", f.id)
	}
	if f.DryRun && f.Reason == "" {
		f.Reason = "dry run" // a placeholder, since dry runs are not audited
	}
	if f.Reason == "" && f.interactive() {
		var err error
		if f.Reason, err = f.prompt("Reason for the audit log: "); err != nil {
			return err
		}
	}
	if n := len(f.Reason); n == 0 || n > ReasonBytesMax {
		return exit.Usagef("--reason is required for the audit log, and must be 1-%d bytes", ReasonBytesMax)
	}
	return nil
}

// Message builds a request's Change field. version is the object's expected current version.
func (f *ChangeFlags) Message(version int64, dryRun bool) *warifuv1.Change {
	return &warifuv1.Change{Reason: f.Reason, ChangeId: f.id, DryRun: dryRun, ExpectedVersion: version}
}

// Version returns --expected-version if it is set, and otherwise the callback's result.
func (f *ChangeFlags) Version(current func() (int64, error)) (int64, error) {
	if f.ExpectedVersion < 0 {
		return 0, exit.Usagef("--expected-version must be at least 1, not %d", f.ExpectedVersion)
	}
	if f.ExpectedVersion > 0 {
		return f.ExpectedVersion, nil
	}
	return current()
}

// Apply sends a change, or only previews it under --dry-run. A dangerous change is previewed first,
// and the user must confirm it by typing the given name.
func (f *ChangeFlags) Apply(
	ctx context.Context, name string, dangerous bool, send func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error),
) error {
	if f.DryRun || dangerous {
		consequence, err := send(ctx, true)
		if err != nil {
			return err
		}
		PrintConsequence(f.sys.Stderr, consequence)
	}
	if f.DryRun {
		output.Row(f.sys.Stderr, "dry run: nothing was changed")
		return nil
	}
	if dangerous {
		if err := f.Confirm(name); err != nil {
			return err
		}
	}
	_, err := send(ctx, false)
	if err != nil && !notApplied(err) && exit.CodeOf(err) == exit.Unavailable {
		return exit.With(exit.Unavailable, fmt.Errorf("%w\nthe change may have been applied; retry it safely with --change-id %s", err, f.id))
	}
	return err
}

// PrintConsequence prints how a change affects stored records.
func PrintConsequence(w io.Writer, c *warifuv1.Consequence) {
	if c == nil {
		return
	}
	if c.GetCountedAt() != nil {
		output.Row(w, fmt.Sprintf("%d retained records, %d active leases, %d in doubt, counted at %s",
			c.GetRetainedKeys(), c.GetLiveLeases(), c.GetInDoubt(), output.Time(c.GetCountedAt())))
	}
	for _, note := range c.GetNotes() {
		output.Row(w, "- "+output.Plain(note))
	}
}

// Confirm prompts the user to type the given name. Without a terminal it requires --yes.
func (f *ChangeFlags) Confirm(name string) error {
	if f.yes {
		return nil
	}
	if !f.interactive() {
		return exit.With(exit.Declined, errors.New("this change needs confirmation and there is no terminal: preview it with --dry-run, then pass --yes; nothing was changed"))
	}
	name = cmp.Or(name, "yes")
	typed, err := f.prompt(fmt.Sprintf("Type %s to confirm: ", output.Plain(name)))
	if err != nil {
		return err
	}
	if typed != name {
		return exit.With(exit.Declined, errors.New("not confirmed; nothing was changed"))
	}
	return nil
}

// terminal lets a fake stdin in tests act as a terminal.
type terminal interface{ IsTerminal() bool }

func (f *ChangeFlags) interactive() bool {
	if t, ok := f.sys.Stdin.(terminal); ok {
		return t.IsTerminal()
	}
	return system.IsTerminal(f.sys.Stdin) && system.IsTerminal(f.sys.Stderr)
}

// prompt reads a line from stdin. It prints text to stderr, to keep stdout for results.
func (f *ChangeFlags) prompt(text string) (string, error) {
	if f.stdin == nil {
		f.stdin = bufio.NewReader(f.sys.Stdin)
	}
	if _, err := io.WriteString(f.sys.Stderr, text); err != nil {
		return "", fmt.Errorf("write the prompt: %w", err)
	}
	line, err := f.stdin.ReadString('\n')
	if err != nil && (!errors.Is(err, io.EOF) || line == "") {
		return "", exit.With(exit.Declined, errors.New("no input at the prompt; nothing was changed"))
	}
	return strings.TrimSpace(line), nil
}

// Summary describes a change that has no other result to print.
func (f *ChangeFlags) Summary(verb, name string) string {
	if f.DryRun {
		return "would be " + verb + ": " + name
	}
	return verb + ": " + name
}
