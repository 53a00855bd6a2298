package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
)

func newClaimsExport(sys *system.System) *cobra.Command {
	var remote client.Flags
	var req warifuv1.ExportClaimFileRequest
	var age string
	cmd := &cobra.Command{
		Use: "export [FILE]", Short: "Write the claims in doubt to a CSV file", Args: cobra.MaximumNArgs(1),
		Long: `Writes all claims in doubt that match the filters to a new file, or to standard output.
Check each claim against your provider, fill in the action column, and pass the file
to 'warifu claims resolve-file'. If no claim matches, the exit code is 5.

A cell starts with "text:" if a spreadsheet could take it for a number, a date or a
formula. The value is what follows.`,
		Example: `  warifu claims export doubt.csv
  warifu claims export --consumer payments --age 1h > doubt.csv`,
	}
	remote.Bind(sys, cmd)
	remote.BindTenant(cmd)
	cmd.Flags().StringVar(&req.Consumer, "consumer", "", "only claims of this consumer")
	cmd.Flags().StringVar(&req.EventIdPrefix, "prefix", "", "only event IDs with this prefix (requires --consumer)")
	bindAge(cmd, &age)
	bindAttempts(cmd, &req.AttemptsMin)
	_ = cmd.RegisterFlagCompletionFunc("consumer", remote.CompleteConsumers)
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		if req.AgeMin, err = parseAge(age); err != nil {
			return err
		}
		data, count, err := exportClaims(cmd.Context(), sys, &remote, &req)
		switch {
		case err != nil:
			return err
		case count == 0:
			return exit.With(exit.NotFound, errors.New("no claim in doubt matched, so nothing was written"))
		case len(args) == 0 || args[0] == "-":
			_, err = sys.Stdout.Write(data)
		default:
			err = writeNewFile(args[0], data)
		}
		if err == nil {
			output.Row(sys.Stderr, fmt.Sprintf("claims in doubt exported: %d", count))
		}
		return err
	}
	return cmd
}

// exportClaims returns the whole file, so that a failed call cannot leave one that lacks claims.
func exportClaims(ctx context.Context, sys *system.System, remote *client.Flags, req *warifuv1.ExportClaimFileRequest) (data []byte, count int, err error) {
	conn, err := remote.Connection()
	if err != nil {
		return nil, 0, err
	}
	api := warifuv1connect.NewClaimFileServiceClient(conn)
	req.Tenant = remote.Tenant()
	work := task.Start(sys, "exporting", "nothing has been written; --consumer or --prefix narrows the export")
	defer work.Stop()
	for {
		page, err := client.CallPaced(ctx, remote, api.ExportClaimFile, req)
		if err != nil {
			return nil, 0, err
		}
		data, count = append(data, page.GetData()...), count+int(page.GetClaims())
		work.Setf("exporting: %d claims", count)
		switch page.GetNextPageToken() {
		case "":
			return data, count, nil
		case req.GetPageToken():
			return nil, 0, client.ErrSamePage
		}
		req.PageToken = page.GetNextPageToken()
	}
}

// writeNewFile replaces no file, because an earlier export may hold someone's decisions.
func writeNewFile(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return exit.With(exit.Conflict, fmt.Errorf("%s exists and was not replaced; choose another name", output.Plain(path)))
	}
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
