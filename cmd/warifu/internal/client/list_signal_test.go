//go:build unix

package client

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(b []byte) (int, error) { return w(b) }

// SIGTERM arrives while the first page is being written. That page has heldRowsMax rows, so the list prints
// it at once. Raise stands in for the process's exit.
func TestInterruptedListFinishesItsPageAndPrintsAResumeToken(t *testing.T) {
	t.Parallel()
	var stderr bytes.Buffer
	exited, exitProcess := context.WithTimeout(t.Context(), time.Minute)
	defer exitProcess()
	signalled := false
	sys := &system.System{Stderr: &stderr, Raise: func(os.Signal) { exitProcess() }, Stdout: writerFunc(func(b []byte) (int, error) {
		if signalled {
			return len(b), nil
		}
		signalled = true
		err := syscall.Kill(os.Getpid(), syscall.SIGTERM)
		time.Sleep(100 * time.Millisecond) // a slow reader
		return len(b), err
	})}
	fetch := func(_ uint32, token string) (*warifuv1.ListClaimsResponse, error) {
		if token != "" {
			<-exited.Done()
			return nil, errors.New("the process has ended")
		}
		return &warifuv1.ListClaimsResponse{Claims: make([]*warifuv1.ClaimRecord, heldRowsMax), NextPageToken: "second"}, nil
	}
	var flags ListFlags
	flags.Bind(&cobra.Command{}, 0)
	err := PrintList(sys, &flags, &output.Flag{Format: output.Table}, fetch, (*warifuv1.ListClaimsResponse).GetClaims,
		[]string{"ID"}, func(*warifuv1.ClaimRecord) []string { return []string{"row"} })
	if err == nil || !strings.Contains(stderr.String(), "--resume-from=second") {
		t.Errorf("error %v, stderr %q; want an error and --resume-from=second", err, &stderr)
	}
}
