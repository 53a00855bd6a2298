package admincmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// The server returns a secret only once, and a later run cannot tell from the server whether it was
// saved. An empty file with one of these suffixes therefore exists from the request until then.
const (
	pendingKeySuffix     = ".key.pending"
	pendingWebhookSuffix = "webhook.secret.pending"
)

// pendingFile returns the name of the step's marker, or "" if the step creates no secret.
func (s *step) pendingFile() string {
	switch {
	case s.Action != stepCreate:
		return ""
	case s.Key != "":
		return s.fileName(s.Key + pendingKeySuffix)
	case s.Webhook:
		return s.fileName(pendingWebhookSuffix)
	}
	return ""
}

// fileName returns [TENANT.]NAME, the name of one of the step's files in the --keys directory.
func (s *step) fileName(name string) string {
	if s.Tenant != "" {
		name = s.Tenant + "." + name
	}
	return filepath.Base(name)
}

// checkKeyDir checks that new secrets can be saved, before any change is applied.
func (a *applier) checkKeyDir(steps []*step) error {
	switch {
	case !slices.ContainsFunc(steps, func(s *step) bool { return s.pendingFile() != "" }):
		return nil
	case a.keyDir == "" && a.change.DryRun:
		output.Row(a.sys.Stderr, "without --dry-run, pass --keys with a directory for the new secrets")
		return nil
	case a.keyDir == "":
		return exit.Usagef("--keys is required: name a directory for the secrets of the new keys and webhooks; nothing was changed")
	case a.change.DryRun:
		return system.CheckKeyDir(a.keyDir)
	}
	return system.PrepareKeyDir(a.keyDir)
}

// applyStep sends a step. Its marker stays after a failure, because the server may have applied it.
func (a *applier) applyStep(ctx context.Context, s *step) error {
	if s.pendingFile() == "" {
		_, err := s.send(ctx, a.changeOf(s, false))
		return err
	}
	marker := filepath.Join(a.keyDir, s.pendingFile())
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		return err
	}
	if _, err := s.send(ctx, a.changeOf(s, false)); err != nil {
		return err
	}
	if err := os.Remove(marker); err != nil && !errors.Is(err, fs.ErrNotExist) {
		output.Row(a.sys.Stderr, "warning: the secret is saved, but "+output.Plain(err.Error()))
	}
	return nil
}

// warnOfUnsavedSecrets reports the markers of earlier runs, unless a step creates that secret again.
func (a *applier) warnOfUnsavedSecrets(steps []*step) {
	if a.keyDir == "" {
		return
	}
	files, _ := os.ReadDir(a.keyDir) // checkKeyDir reports a bad directory if it is needed
	for _, f := range files {
		remedy := "revoke the key"
		if strings.HasSuffix(f.Name(), pendingWebhookSuffix) {
			remedy = "delete the webhook"
		} else if !strings.HasSuffix(f.Name(), pendingKeySuffix) {
			continue
		}
		if slices.ContainsFunc(steps, func(s *step) bool { return s.pendingFile() == f.Name() }) {
			continue
		}
		output.Row(a.sys.Stderr, fmt.Sprintf("warning: %s: an earlier run stopped, and may not have saved this secret; "+
			"if the directory lacks it, %s and run the command again; otherwise delete the .pending file",
			output.Plain(filepath.Join(a.keyDir, f.Name())), remedy))
	}
}
