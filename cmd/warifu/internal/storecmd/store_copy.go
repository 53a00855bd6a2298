package storecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/storecopy"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/storage"
)

const (
	progressEvery = 2 * time.Second
	// clockBehindWarning is how far the target's clock may trail the source's without a warning.
	clockBehindWarning = 5 * time.Second
)

type copyCommand struct {
	sys          *system.System
	from, to     storeFlag
	ignoreSilent bool
	out          output.Flag

	phase     storecopy.Phase // phase of the last progress line
	printedAt time.Time
}

func newStoreCopy(sys *system.System) *cobra.Command {
	c := &copyCommand{sys: sys}
	cmd := &cobra.Command{
		Use: "copy --from STORE --to STORE", Short: "Copy a store to an empty one, and lock the source", Args: cobra.NoArgs,
		Long: `Copies all claims, results, tenants, consumers, API keys, findings, jobs, activity and
the audit log. It then reads both stores again and compares their counts and checksums.
Encrypted results stay encrypted, so the command needs no key. Fencing tokens keep increasing.

Stop the source's servers first. The target must be a new directory, or an unused
database on which 'warifu migrate up' has run.

If the command is interrupted or fails, run it again to resume. No server starts on the
target until the copy is verified. No server starts on the source once the copy has
begun, unless you run 'warifu store reopen'.`,
		Example: `  warifu store copy --from pebble:/var/lib/warifu --to 'postgres://warifu@db.example.com/warifu?sslmode=verify-full'
  warifu store copy --from-file /run/secrets/old-store-url --to-file /run/secrets/new-store-url`,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.run(cmd.Context()) },
	}
	c.from.bind(cmd, "from", "the source")
	c.to.bind(cmd, "to", "the target")
	cmd.Flags().BoolVar(&c.ignoreSilent, "ignore-silent-servers", false,
		"ignore servers whose heartbeat has stopped; make sure first that their processes have ended")
	c.out.Bind(cmd)
	return cmd
}

func (c *copyCommand) run(ctx context.Context) error {
	from, errFrom := c.from.parse()
	to, errTo := c.to.parse()
	if err := errors.Join(errFrom, errTo, c.out.Validate()); err != nil {
		return err
	}
	if sameStore(from, to) {
		return exit.Usagef("--from and --to name the same store")
	}
	defer task.StartWithoutProgress(c.sys, "the copy is unfinished", "run the command again to resume").Stop()
	var result storecopy.Result
	err := withStore(ctx, c.sys, from, stores.CopySource, func(source *storecopy.Store) error {
		return withStore(ctx, c.sys, to, stores.CopyTarget, func(target *storecopy.Store) (err error) {
			run := storecopy.Copy{From: source, To: target, IgnoreSilentServers: c.ignoreSilent, Progress: c.progress}
			result, err = run.Run(ctx)
			return err
		})
	})
	if errors.Is(err, storage.ErrUnknown) || errors.Is(err, storage.ErrUnavailable) {
		return fmt.Errorf("%w\nthe copy is unfinished; run the command again to resume", err)
	}
	if err != nil {
		return err
	}
	if result.ClockBehind > clockBehindWarning {
		c.note("warning: the target's clock is %v behind the source's, so copied leases and records last that much longer", result.ClockBehind.Round(time.Second))
	}
	report := copyReport{From: from.String(), To: to.String(), ResumedAt: result.ResumedAt, Verified: result.Verified}
	return c.out.Write(c.sys.Stdout, report, report.table)
}

func sameStore(a, b config.Target) bool {
	if a.IsSQL() || b.IsSQL() {
		return a == b
	}
	x, errA := os.Stat(a.Dir)
	y, errB := os.Stat(b.Dir)
	return a == b || errA == nil && errB == nil && os.SameFile(x, y)
}

func (c *copyCommand) progress(p storecopy.Progress) {
	if now := c.sys.Now(); p.Records > 0 && (p.Phase != c.phase || now.Sub(c.printedAt) >= progressEvery) {
		c.phase, c.printedAt = p.Phase, now
		c.note("%s: %d records, about %.0f%%", p.Phase, p.Records, 100*p.Fraction)
	}
}

func (c *copyCommand) note(format string, args ...any) {
	_, _ = fmt.Fprintf(c.sys.Stderr, format+"\n", args...) // the copy does not depend on stderr
}

type copyReport struct {
	From      string             `json:"from"`
	To        string             `json:"to"`
	ResumedAt int64              `json:"resumedAt"`
	Verified  *storecopy.Summary `json:"verified,omitempty"`
}

func (r *copyReport) table(w io.Writer) {
	output.Row(w, "source (locked)", r.From)
	output.Row(w, "target (ready)", r.To)
	v := r.Verified
	if v == nil {
		output.Row(w, "verified", "by an earlier run")
		return
	}
	if r.ResumedAt > 0 {
		output.Row(w, "resumed at record", output.Number(r.ResumedAt))
	}
	output.Row(w, "records", output.Number(v.Records))
	output.Row(w, "results", format.Size(float64(v.ResultBytes)))
	output.Row(w, "registry rows", output.Number(v.RegistryRows))
	output.Row(w, "audit entries", output.Number(v.AuditEntries))
	output.Row(w, "activity rows", output.Number(v.ActivityRows))
	output.Row(w, "verified checksum", v.Checksum.String())
}
