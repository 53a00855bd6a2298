package storecmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/api/input"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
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
directly on the journal directory.`,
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

// open opens an existing journal, which truncates any partial write left by a crash.
func (jc *journalCommand) open(c *config.Config) (*journal.Journal, error) {
	dir := c.JournalDir()
	if dir == "" {
		return nil, exit.Usagef("--journal is required: pass the journal directory")
	}
	if _, err := os.Stat(dir); err != nil {
		return nil, exit.With(exit.Precondition, fmt.Errorf("there is no journal in %s: %w", dir, err))
	}
	j, err := journal.New(journal.Config{Dir: dir, BytesMax: c.JournalSize, Clock: jc.sys.Now})
	if errors.Is(err, journal.ErrLocked) {
		return nil, exit.With(exit.Precondition, err)
	}
	return j, err
}

func (jc *journalCommand) withJournal(cmd *cobra.Command, work func(*journal.Journal) error) error {
	c, err := jc.load(cmd)
	if err != nil {
		return err
	}
	j, err := jc.open(c)
	if err != nil {
		return err
	}
	return errors.Join(work(j), j.Close())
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
		return jc.withJournal(cmd, func(j *journal.Journal) error {
			stats := j.Stats()
			s := journalStatus{Entries: stats.Entries, Files: stats.Segments, Bytes: stats.Bytes, BytesMax: stats.BytesMax}
			if stats.Oldest != claim.Never {
				s.Oldest = stats.Oldest.Std().Format(time.RFC3339)
			}
			return jc.out.Write(sys.Stdout, s, func(out io.Writer) {
				output.Row(out, "entries", fmt.Sprint(s.Entries))
				output.Row(out, "oldest", output.OrDash(s.Oldest))
				output.Row(out, "files", fmt.Sprint(s.Files))
				output.Row(out, "size", input.FormatSize(float64(s.Bytes))+" of "+input.FormatSize(float64(s.BytesMax)))
			})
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
		return jc.withJournal(cmd, func(j *journal.Journal) error {
			entries := []journalEntry{}
			for r, err := range j.All(0) {
				if err != nil {
					return err
				}
				if entries = append(entries, entryOf(&r)); len(entries) == limit {
					break
				}
			}
			return jc.out.Write(sys.Stdout, entries, func(out io.Writer) {
				output.Row(out, "TIME", "TENANT", "CONSUMER", "EVENT ID", "ATTEMPT", "KEY", "REQUEST")
				for _, e := range entries {
					output.Row(out, e.Time, fmt.Sprint(e.Tenant), output.Plain(e.Consumer), output.Plain(e.EventID), e.Attempt, output.OrDash(output.Plain(e.KeyID)), output.OrDash(output.Plain(e.RequestID)))
				}
			})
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
