package client

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
)

const pageSizeMax = 500

// ListFlags select how much of a list is fetched.
type ListFlags struct {
	// Narrow says how to shorten a slow list. It is optional.
	Narrow string

	limit      int
	size       uint32
	token      string
	resumeFrom string
	cmd        *cobra.Command
}

// Bind adds the flags, with limit as the default of --limit.
func (l *ListFlags) Bind(cmd *cobra.Command, limit int) {
	l.cmd = cmd
	cmd.Flags().IntVar(&l.limit, "limit", limit, "maximum number of rows (0 = all)")
	cmd.Flags().Uint32Var(&l.size, "page-size", 0, "fetch one page of this many rows (1-500) and print the next page's token")
	cmd.Flags().StringVar(&l.token, "page-token", "", "fetch the page that this token identifies")
	cmd.Flags().StringVar(&l.resumeFrom, "resume-from", "", "continue an interrupted list from the `token` that it printed")
	cmd.MarkFlagsMutuallyExclusive("resume-from", "page-size")
	cmd.MarkFlagsMutuallyExclusive("resume-from", "page-token")
	cmd.MarkFlagsMutuallyExclusive("limit", "page-size")
	cmd.MarkFlagsMutuallyExclusive("limit", "page-token")
}

// Validate returns a usage error for a limit or page size that is out of range.
func (l *ListFlags) Validate() error {
	if l.limit < 0 {
		return exit.Usagef("--limit must not be negative, but is %d", l.limit)
	}
	if l.size > pageSizeMax || l.cmd.Flags().Changed("page-size") && l.size == 0 {
		return exit.Usagef("--page-size must be between 1 and %d, not %d", pageSizeMax, l.size)
	}
	return nil
}

func (l *ListFlags) onePage() bool {
	return l.cmd.Flags().Changed("page-size") || l.cmd.Flags().Changed("page-token")
}

type pageResponse interface {
	proto.Message
	GetNextPageToken() string
}

// ErrSamePage reports a server that returns the same page token twice.
var ErrSamePage = errors.New("the server returned the same page token twice, so the list is incomplete")

// Collect fetches pages until the number of rows reaches the limit. A limit of 0 fetches all rows.
// nextToken is "" at the end of the list.
func Collect[R proto.Message, P pageResponse](limit int, fetch func(size uint32, token string) (P, error), rows func(P) []R) (found []R, nextToken string, err error) {
	nextToken, err = eachPage(limit, "", fetch, func(p P) (int, error) {
		found = append(found, rows(p)...)
		return len(found), nil
	})
	if err != nil {
		return nil, "", err
	}
	return found, nextToken, nil
}

// eachPage is Collect from a token on. The callback returns the number of rows so far.
func eachPage[P pageResponse](limit int, token string, fetch func(size uint32, token string) (P, error), visit func(P) (int, error)) (nextToken string, err error) {
	for count := 0; limit == 0 || count < limit; {
		size := uint32(pageSizeMax)
		if limit > 0 {
			size = uint32(min(pageSizeMax, limit-count))
		}
		p, err := fetch(size, token)
		if err != nil {
			return "", err
		}
		if token != "" && p.GetNextPageToken() == token {
			return "", ErrSamePage
		}
		if count, err = visit(p); err != nil || p.GetNextPageToken() == "" {
			return "", err
		}
		token = p.GetNextPageToken()
	}
	return token, nil
}

// PrintList fetches a list and prints all rows as one array, or a single page as
// the API returns it. head holds the table's column titles.
func PrintList[R proto.Message, P pageResponse](
	sys *system.System, l *ListFlags, out *output.Flag, fetch func(size uint32, token string) (P, error), rows func(P) []R,
	head []string, cells func(R) []string,
) error {
	if l.onePage() {
		p, err := fetch(l.size, l.token)
		if err != nil {
			return err
		}
		v, err := output.ProtoJSON(p)
		if err != nil {
			return err
		}
		if token := p.GetNextPageToken(); token != "" && out.Format == output.Table {
			output.Row(sys.Stderr, "next page: --page-token "+token)
		}
		return out.Write(sys.Stdout, v, tableOf(rows(p), head, cells))
	}
	printer := listPrinter[R]{flags: l, writer: output.ListWriter{Flag: out, To: sys.Stdout, Head: head}, cells: cells, token: l.resumeFrom}
	printer.task = task.Start(sys, "listing", printer.advice())
	defer printer.task.Stop()
	nextToken, err := eachPage(l.limit, l.resumeFrom, fetch, func(p P) (int, error) { return printer.add(p, rows(p)) })
	printer.task.Stop()
	if err != nil {
		return printer.withAdvice(err)
	}
	if nextToken != "" && system.IsTerminal(sys.Stderr) {
		output.Row(sys.Stderr, fmt.Sprintf("showing the first %d rows; pass --limit 0 to show all", l.limit))
	}
	return printer.flush(true)
}

func tableOf[R any](rows []R, head []string, cells func(R) []string) func(io.Writer) {
	return func(w io.Writer) {
		output.Row(w, head...)
		for _, r := range rows {
			output.Row(w, cells(r)...)
		}
	}
}

// PrintMessage prints one message in the selected format.
func PrintMessage(sys *system.System, out *output.Flag, m proto.Message, table func(io.Writer)) error {
	v, err := output.ProtoJSON(m)
	if err != nil {
		return err
	}
	return out.Write(sys.Stdout, v, table)
}
