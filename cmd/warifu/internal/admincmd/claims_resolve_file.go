package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
	"github.com/warifu/warifu/sdk/go/shared/readlimit"
)

const (
	claimFileBytesMax = 256 << 20
	claimFilePart     = 128 << 10 // see ResolveClaimFileRequest.data
	// namedRowsMax limits the rows that are named on standard error. The JSON output has all of them.
	namedRowsMax   = 50
	rowActionNames = "RESOLVE, RETRY, REJECT"
)

type resolveFileCommand struct {
	baseCommand
	api       warifuv1connect.ClaimFileServiceClient
	data      []byte
	action    warifuv1.RowAction
	encoding  string
	skipSteps bool
}

func newClaimsResolveFile(sys *system.System) *cobra.Command {
	var c resolveFileCommand
	var action string
	cmd := &cobra.Command{
		Use: "resolve-file FILE", Short: "Resolve or retry the claims in an exported CSV file", Args: cobra.ExactArgs(1),
		Long: `Applies the action column of a file from 'warifu claims export'. Pass - for standard input.

  resolve   the work happened; duplicates get the row's result, which may be empty
  retry     the work did not happen; the event can run again
  reject    the work failed for good; the claim is completed as REJECTED
  skip      the claim stays in doubt, as it does if the cell is empty

If a row names a step, resolve and retry apply only to that step, and its result must be
JSON. A row that completes or rejects a whole event with an open step needs --skip-steps.

The file must be UTF-8, or UTF-16 with a byte order mark, unless --encoding names
another encoding.

The command checks every row first. If one is invalid, it names the line, changes
nothing and exits with code 2. Otherwise it shows a preview with sample rows and asks
for confirmation.

A claim that has changed since the export is named and not touched, and the exit code
is then 7. Running the command again is safe, also after an interruption: rows that
were applied count as already resolved.`,
		Example: `  warifu claims resolve-file doubt.csv --dry-run
  warifu claims resolve-file doubt.csv --encoding shift_jis --dry-run
  warifu claims resolve-file doubt.csv --reason "checked against the provider's report"
  warifu claims resolve-file doubt.csv --default-action retry --reason "the provider got none"`,
	}
	c.bindBase(sys, cmd)
	c.client.BindTenant(cmd)
	c.change.BindReason(sys, cmd)
	cmd.Flags().StringVar(&action, "default-action", "", "action for all rows whose action is empty: resolve, retry or reject")
	_ = cmd.RegisterFlagCompletionFunc("default-action", cobra.FixedCompletions([]string{"resolve", "retry", "reject"}, cobra.ShellCompDirectiveNoFileComp))
	cmd.Flags().StringVar(&c.encoding, "encoding", "", "`name` of the file's encoding if it is not UTF-8, such as shift_jis, windows-1251 or windows-1252")
	bindSkipSteps(cmd, &c.skipSteps)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.prepare(args[0], action); err != nil {
			return err
		}
		return c.run(cmd.Context())
	}
	return cmd
}

func (c *resolveFileCommand) prepare(path, action string) (err error) {
	if err := c.out.Validate(); err != nil {
		return err
	}
	if action != "" {
		parsed, err := parseEnums[warifuv1.RowAction]("--default-action", []string{action}, "ROW_ACTION_", warifuv1.RowAction_value, rowActionNames)
		if err != nil {
			return err
		}
		c.action = parsed[0]
	}
	if c.data, err = readClaimFile(c.sys.Stdin, path); err != nil {
		return exit.With(exit.Usage, err)
	}
	conn, err := c.client.Connection()
	if err != nil {
		return err
	}
	c.api = warifuv1connect.NewClaimFileServiceClient(conn)
	return c.change.Prepare()
}

// readClaimFile reads the file once, so that the rows that are applied are those of the preview.
func readClaimFile(stdin io.Reader, path string) (data []byte, err error) {
	if path == "-" {
		data, err = readlimit.All(stdin, claimFileBytesMax)
	} else {
		data, err = readlimit.File(path, claimFileBytesMax)
	}
	if errors.Is(err, readlimit.ErrTooLarge) {
		return nil, fmt.Errorf("%w; split it", err)
	}
	return data, err
}

func (c *resolveFileCommand) run(ctx context.Context) error {
	preview, err := c.send(ctx, true)
	if err != nil {
		return err
	}
	preview.printSamples(c.sys.Stderr)
	c.nameRows(preview.Warnings)
	if preview.DryRun = c.change.DryRun; preview.DryRun || len(preview.Invalid) > 0 || preview.changes() == 0 {
		return c.finish(preview)
	}
	c.nameRows(preview.MovedOn)
	output.Row(c.sys.Stderr, fmt.Sprintf("to resolve: %d, to retry: %d, to reject: %d, already resolved: %d, moved on: %d, skipped: %d",
		preview.Resolved, preview.Retried, preview.Rejected, preview.AlreadyResolved, len(preview.MovedOn), preview.Skipped))
	if preview.Retried > 0 {
		output.Row(c.sys.Stderr, "- a retried event runs again; if its work already happened, it will happen twice")
	}
	if err := c.change.Confirm("resolve"); err != nil {
		return err
	}
	done, err := c.send(ctx, false)
	if err != nil {
		return exit.With(exit.CodeOf(err), fmt.Errorf("stopped after %d claims: %w\nrun the command again to apply the remaining rows", done.changes(), err))
	}
	return c.finish(done)
}

// send passes the file to the server in parts. On an error, it also returns the report so far.
func (c *resolveFileCommand) send(ctx context.Context, dryRun bool) (*fileReport, error) {
	report := &fileReport{MovedOn: []namedRow{}, Invalid: []namedRow{}, lines: map[[2]string]uint32{}}
	req := &warifuv1.ResolveClaimFileRequest{
		Tenant: c.client.Tenant(), DefaultAction: c.action, Encoding: c.encoding, Reason: c.change.Reason, DryRun: dryRun,
		SkipSteps: c.skipSteps,
	}
	status, advice := "applying the file", "run the command again to apply the remaining rows"
	if dryRun {
		status, advice = "checking the file", "nothing has been changed; a shorter file takes less time"
	}
	work := task.Start(c.sys, status, advice)
	defer work.Stop()
	for rest := c.data; ; {
		req.Data, req.Last = rest[:min(len(rest), claimFilePart)], len(rest) <= claimFilePart
		res, err := client.CallPaced(ctx, &c.client, c.api.ResolveClaimFile, req)
		if err != nil {
			return report, err
		}
		if report.Encoding = res.GetEncoding(); report.Encoding == "" {
			return report, exit.With(exit.Precondition, errors.New("the server is older than this program, and may misread the file; upgrade the server"))
		}
		// The server applies no row of a part that has an invalid one.
		refused := !dryRun && slices.ContainsFunc(res.GetRows(), isInvalidRow)
		for _, row := range res.GetRows() {
			if !refused || isInvalidRow(row) {
				report.add(row)
			}
		}
		if req.PageToken = res.GetNextPageToken(); req.GetPageToken() == "" || refused {
			report.applied = !dryRun
			return report, nil
		}
		if res.GetConsumed() == 0 || int(res.GetConsumed()) > len(rest) {
			return report, client.ErrSamePage
		}
		rest = rest[res.GetConsumed():]
		work.Setf("%s: %d%%", status, 100*(len(c.data)-len(rest))/len(c.data))
	}
}

func isInvalidRow(row *warifuv1.ClaimFileRow) bool {
	return row.GetStatus() == warifuv1.RowStatus_ROW_STATUS_INVALID
}

func (c *resolveFileCommand) nameRows(rows []namedRow) {
	for _, row := range rows[:min(len(rows), namedRowsMax)] {
		subject := ""
		if row.EventID != "" {
			subject = fmt.Sprintf(" (%s of %s)", output.Plain(row.EventID), output.Plain(row.Consumer))
		}
		output.Row(c.sys.Stderr, fmt.Sprintf("line %d%s: %s", row.Line, subject, output.Plain(row.Detail)))
	}
	if more := len(rows) - namedRowsMax; more > 0 {
		output.Row(c.sys.Stderr, fmt.Sprintf("and %d more; --output json lists all", more))
	}
}

// finish prints the report and returns the error that it amounts to.
func (c *resolveFileCommand) finish(r *fileReport) error {
	c.nameRows(r.MovedOn)
	c.nameRows(r.Invalid)
	if len(r.Invalid) > 0 && !r.applied && !r.DryRun {
		r.Resolved, r.Retried, r.Rejected = 0, 0, 0
	}
	if err := c.out.Write(c.sys.Stdout, r, r.table); err != nil {
		return err
	}
	switch {
	case len(r.Invalid) > 0 && r.applied: // a policy changed after the preview
		return exit.Usagef("rows have become invalid, so the command stopped; correct them and run it again")
	case len(r.Invalid) > 0:
		return exit.Usagef("the file has invalid rows (%d); nothing was changed", len(r.Invalid))
	case len(r.MovedOn) > 0:
		return exit.With(exit.Conflict, fmt.Errorf("claims that have changed since the export were not touched (%d); check them with 'warifu claims explain'", len(r.MovedOn)))
	case r.changes()+r.AlreadyResolved == 0:
		return exit.With(exit.NotFound, errors.New("no row has an action, so nothing was changed; fill in the action column, or pass --default-action"))
	}
	return nil
}

// fileReport is the output of resolve-file. In a dry run, it counts what would change.
type fileReport struct {
	Resolved        int         `json:"resolved"`
	Retried         int         `json:"retried"`
	Rejected        int         `json:"rejected"`
	AlreadyResolved int         `json:"alreadyResolved"`
	Skipped         int         `json:"skipped"`
	MovedOn         []namedRow  `json:"movedOn"`
	Invalid         []namedRow  `json:"invalid"`
	Warnings        []namedRow  `json:"warnings,omitempty"`
	DryRun          bool        `json:"dryRun"`
	Encoding        string      `json:"encoding"`
	Samples         []sampleRow `json:"samples,omitempty"` // only in a preview

	applied bool
	lines   map[[2]string]uint32 // the first line of each consumer and event ID
}

type namedRow struct {
	Line     uint32 `json:"line"`
	Consumer string `json:"consumer,omitempty"`
	EventID  string `json:"eventId,omitempty"`
	Detail   string `json:"detail"`
}

func (r *fileReport) changes() int { return r.Resolved + r.Retried + r.Rejected }

// add counts a row. It also finds claims that are listed twice, which the server sees only within a part.
func (r *fileReport) add(row *warifuv1.ClaimFileRow) {
	named, key := namedRow{row.GetLine(), row.GetConsumer(), row.GetEventId(), row.GetDetail()}, [2]string{row.GetConsumer(), row.GetEventId()}
	first, twice := r.lines[key]
	if !twice {
		r.lines[key] = row.GetLine()
	}
	if row.GetStatus() == warifuv1.RowStatus_ROW_STATUS_READY && !twice {
		r.Samples = withSample(r.Samples, row)
	}
	if row.GetWarning() != "" && !twice {
		r.Warnings = append(r.Warnings, namedRow{row.GetLine(), row.GetConsumer(), row.GetEventId(), row.GetWarning()})
	}
	switch status := row.GetStatus(); {
	case isInvalidRow(row):
		r.Invalid = append(r.Invalid, named)
	case twice:
		named.Detail = fmt.Sprintf("line %d lists the same claim; delete one of the rows", first)
		r.Invalid = append(r.Invalid, named)
	case status == warifuv1.RowStatus_ROW_STATUS_MOVED_ON:
		r.MovedOn = append(r.MovedOn, named)
	case status == warifuv1.RowStatus_ROW_STATUS_ALREADY_RESOLVED:
		r.AlreadyResolved++
	case row.GetAction() == warifuv1.RowAction_ROW_ACTION_RESOLVE:
		r.Resolved++
	case row.GetAction() == warifuv1.RowAction_ROW_ACTION_RETRY:
		r.Retried++
	case row.GetAction() == warifuv1.RowAction_ROW_ACTION_REJECT:
		r.Rejected++
	default:
		r.Skipped++
	}
}

func (r *fileReport) table(w io.Writer) {
	would := ""
	if r.DryRun {
		would = "would be "
	}
	output.Row(w, would+"resolved", strconv.Itoa(r.Resolved))
	output.Row(w, would+"retried", strconv.Itoa(r.Retried))
	output.Row(w, would+"rejected", strconv.Itoa(r.Rejected))
	output.Row(w, "already resolved", strconv.Itoa(r.AlreadyResolved))
	output.Row(w, "moved on", strconv.Itoa(len(r.MovedOn)))
	output.Row(w, "skipped", strconv.Itoa(r.Skipped))
	output.Row(w, "invalid", strconv.Itoa(len(r.Invalid)))
}
