package cli

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestOversizedFilesAreRefusedBeforeAnyRequest(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	large := filepath.Join(t.TempDir(), "large")
	if err := os.WriteFile(large, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(large, 600<<20); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{
		"claims resolve pay e --reason r --yes --result-file", "claims resolve-all pay --states IN_DOUBT --reason r --yes --result-file", "claims resolve-file --dry-run",
		"apply -f", "claims list --api-key-file", "claims list --url https://127.0.0.1:1 --ca-file", "loadtest merge " + large, "loadtest run",
	} {
		for _, path := range []string{large, "/dev/zero"} {
			f.run(append(strings.Fields(command), path)...).Want(t, exit.Usage, "", "larger than the limit")
		}
	}
	if calls := f.takeMethodNames(); calls != "" {
		t.Errorf("calls = %q, want none", calls)
	}
}

func TestNonUTF8YAMLIsRejectedWithItsLineNumber(t *testing.T) {
	t.Parallel()
	newFakeAPI(t).apply("consumers:\n  - name: a\n    note: r\xe9gl\xe9\n").Want(t, exit.Usage, "", "line 3: ")
}

// olderClaimFileService names no encoding in its response, so it may have misread the file.
type olderClaimFileService struct {
	warifuv1connect.UnimplementedClaimFileServiceHandler
}

func (olderClaimFileService) ResolveClaimFile(context.Context, *warifuv1.ResolveClaimFileRequest) (*warifuv1.ResolveClaimFileResponse, error) {
	return &warifuv1.ResolveClaimFileResponse{Rows: []*warifuv1.ClaimFileRow{
		{Line: 2, Action: warifuv1.RowAction_ROW_ACTION_RESOLVE, Status: warifuv1.RowStatus_ROW_STATUS_READY},
	}}, nil
}

func TestClaimFileIsNotAppliedByAnOlderServer(t *testing.T) {
	t.Parallel()
	f, api := newFakeAPI(t), connect.NewServer()
	warifuv1connect.RegisterClaimFileServiceHandler(api, olderClaimFileService{})
	connecthttp.Mount(f.mux, api)
	f.runPiped("a file", "claims", "resolve-file", "-", "--reason", "r", "--yes").Want(t, exit.Precondition, "", "")
}
