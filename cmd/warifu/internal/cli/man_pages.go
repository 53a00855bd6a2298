package cli

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
)

// newManual returns a hidden command that generates man pages and completions for packagers.
func newManual(sys *system.System) *cobra.Command {
	var date string
	cmd := &cobra.Command{
		Use: "manual DIR", Short: "Write manual pages and completions for a package", Hidden: true, Args: cobra.ExactArgs(1),
		Long: `Writes a manual page of each command to DIR/man, and completions for bash, zsh,
fish and PowerShell to DIR/completions.`,
	}
	cmd.Flags().StringVar(&date, "date", "", "date of the pages, such as 2027-01-31 (required)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		day, err := input.Time(date)
		if err != nil {
			return exit.Usagef("--date: %w", err)
		}
		if err := writePages(cmd.Root(), filepath.Join(args[0], "man"), sys.Build().Version, day); err != nil {
			return fmt.Errorf("manual pages: %w", err)
		}
		if err := writeCompletions(cmd.Root(), filepath.Join(args[0], "completions")); err != nil {
			return fmt.Errorf("completions: %w", err)
		}
		_, err = fmt.Fprintln(sys.Stderr, "written to", args[0])
		return err
	}
	return cmd
}

func writePages(root *cobra.Command, dir, version string, day time.Time) error {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // packaged files are world-readable
		return err
	}
	root.DisableAutoGenTag = true // keeps the build date out of the pages
	return doc.GenManTree(root, &doc.GenManHeader{Section: "1", Manual: "Warifu", Source: "warifu " + version, Date: &day}, dir)
}

func writeCompletions(root *cobra.Command, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // packaged files are world-readable
		return err
	}
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		var text bytes.Buffer
		var err error
		switch shell {
		case "bash":
			err = root.GenBashCompletionV2(&text, true)
		case "zsh":
			err = root.GenZshCompletion(&text)
		case "fish":
			err = root.GenFishCompletion(&text, true)
		case "powershell":
			err = root.GenPowerShellCompletionWithDesc(&text)
		}
		if err == nil {
			name := strings.Replace("warifu."+shell, "powershell", "ps1", 1)
			err = os.WriteFile(filepath.Join(dir, name), text.Bytes(), 0o644) //nolint:gosec // packaged files are world-readable
		}
		if err != nil {
			return err
		}
	}
	return nil
}
