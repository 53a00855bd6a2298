package storecmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage/claim"
)

// JournalCommand returns `warifu journal`.
func JournalCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "journal", Short: "Inspect and reconcile the journal of a retired server",
		Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `While the store is unavailable, a server lets the events of FAIL_OPEN consumers run
without deduplication and records these unprotected runs in its journal. A running
server reconciles its own journal and reports the backlog in its metrics.

Use these commands for the journal of a server that will not run again. They work
directly on the journal directory. If servers share it, they cover each journal in it
that no server is using.`,
		Example: `  warifu journal status --journal /mnt/old-server/journal
  warifu journal settle --journal /mnt/old-server/journal --store-file /run/secrets/store-url`,
	}
	cmd.AddCommand(newJournalStatus(sys), newJournalList(sys), newJournalSettle(sys))
	return cmd
}

type journalCommand struct {
	sys *system.System
	out output.Flag
}

func (jc *journalCommand) bind(cmd *cobra.Command) {
	config.BindStoreFlags(cmd)
	config.BindSettings(cmd, "data", "journal", "journal_size")
	jc.out.Bind(cmd)
}

func (jc *journalCommand) load(cmd *cobra.Command) (*config.Config, error) {
	if err := jc.out.Validate(); err != nil {
		return nil, err
	}
	return config.Load(jc.sys, cmd.Flags(), config.ServeDefault)
}

// each opens the journals in the configured directory in turn, which truncates any partial write left
// by a crash. It skips with a note those that are in use or for another store, and fails if all are.
func (jc *journalCommand) each(c *config.Config, open func(journal.Config) (*journal.Journal, error), work func(*journal.Journal) error) error {
	root := c.JournalDir(jc.sys)
	if root == "" {
		return exit.Usagef("--journal is required: pass the journal directory")
	}
	if _, err := os.Stat(root); err != nil {
		return exit.With(exit.Precondition, fmt.Errorf("there is no journal in %s: %w", root, err))
	}
	dirs := journal.Dirs(root)
	var skipped []error
	for _, dir := range dirs {
		j, err := open(journal.Config{Dir: dir, BytesMax: c.JournalSize, Clock: jc.sys.Now})
		switch {
		case errors.Is(err, journal.ErrLocked), errors.Is(err, journal.ErrOtherStore):
			skipped = append(skipped, err)
		case err != nil:
			return err
		default:
			if err := errors.Join(work(j), j.Close()); err != nil {
				return err
			}
		}
	}
	if len(skipped) == len(dirs) {
		return exit.With(exit.Precondition, errors.Join(skipped...))
	}
	for _, err := range skipped {
		output.Row(jc.sys.Stderr, "skipped: "+output.Plain(err.Error()))
	}
	return nil
}

// read is each for a command that needs no store.
func (jc *journalCommand) read(cmd *cobra.Command, work func(*journal.Journal) error) error {
	c, err := jc.load(cmd)
	if err != nil {
		return err
	}
	return jc.each(c, journal.New, work)
}

type journalStatus struct {
	Entries  uint64 `json:"entries"`
	Files    int    `json:"files"`
	Bytes    int64  `json:"bytes"`
	BytesMax int64  `json:"bytes_max"`
	Oldest   string `json:"oldest,omitempty"`
}

func newJournalStatus(sys *system.System) *cobra.Command {
	jc := &journalCommand{sys: sys}
	cmd := &cobra.Command{
		Use: "status", Short: "Show the size and age of a journal's backlog", Args: cobra.NoArgs,
		Example: "  warifu journal status --journal /mnt/old-server/journal",
	}
	jc.bind(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		var s journalStatus
		oldest := claim.Never
		err := jc.read(cmd, func(j *journal.Journal) error {
			stats := j.Stats()
			s.Entries, s.Files, s.Bytes, s.BytesMax = s.Entries+stats.Entries, s.Files+stats.Segments, s.Bytes+stats.Bytes, s.BytesMax+stats.BytesMax
			oldest = min(oldest, stats.Oldest)
			return nil
		})
		if err != nil {
			return err
		}
		if oldest != claim.Never {
			s.Oldest = oldest.Std().Format(time.RFC3339)
		}
		return jc.out.Write(sys.Stdout, s, func(out io.Writer) {
			output.Row(out, "entries", fmt.Sprint(s.Entries))
			output.Row(out, "oldest", output.OrDash(s.Oldest))
			output.Row(out, "files", fmt.Sprint(s.Files))
			output.Row(out, "size", format.Size(float64(s.Bytes))+" of "+format.Size(float64(s.BytesMax)))
		})
	}
	return cmd
}

type journalEntry struct {
	Time      string         `json:"time"`
	Tenant    claim.TenantID `json:"tenant_id"`
	Consumer  string         `json:"consumer"`
	EventID   string         `json:"event_id"`
	Attempt   string         `json:"attempt_id"`
	KeyID     string         `json:"key_id,omitempty"`
	RequestID string         `json:"request_id,omitempty"`
}

func newJournalList(sys *system.System) *cobra.Command {
	jc := &journalCommand{sys: sys}
	var limit int
	cmd := &cobra.Command{
		Use: "list", Short: "List a journal's entries with their event IDs, oldest first", Args: cobra.NoArgs,
		Example: "  warifu journal list --journal /mnt/old-server/journal --limit 0 -o json",
	}
	jc.bind(cmd)
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of rows (0 = all)")
	cmd.RunE = func(*cobra.Command, []string) error {
		if limit < 0 {
			return exit.Usagef("--limit must not be negative, but is %d", limit)
		}
		entries := []journalEntry{}
		err := jc.read(cmd, func(j *journal.Journal) error {
			for r, err := range j.All(0) {
				if err != nil || limit > 0 && len(entries) == limit {
					return err
				}
				entries = append(entries, entryOf(&r))
			}
			return nil
		})
		if err != nil {
			return err
		}
		return jc.out.Write(sys.Stdout, entries, func(out io.Writer) {
			output.Row(out, "TIME", "TENANT", "CONSUMER", "EVENT ID", "ATTEMPT", "KEY", "REQUEST")
			for _, e := range entries {
				output.Row(out, e.Time, fmt.Sprint(e.Tenant), output.Plain(e.Consumer), output.Plain(e.EventID), e.Attempt, output.OrDash(output.Plain(e.KeyID)), output.OrDash(output.Plain(e.RequestID)))
			}
		})
	}
	return cmd
}

func entryOf(r *journal.Record) journalEntry {
	a := r.Attempt
	return journalEntry{
		Time: r.Time.Std().Format(time.RFC3339), Tenant: r.Key.Tenant, Consumer: r.Key.Consumer, EventID: r.Key.EventID,
		Attempt: fmt.Sprintf("%x-%x-%x-%x-%x", a[0:4], a[4:6], a[6:8], a[8:10], a[10:16]), KeyID: r.KeyID, RequestID: r.RequestID,
	}
}
