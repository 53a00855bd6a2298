package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/storage/claim"
)

func newJournal(sys *system) *cobra.Command {
	cmd := &cobra.Command{
		Use: "journal", Short: "Look after the list of unprotected runs of a server that is gone", GroupID: groupServer, Args: cobra.NoArgs, RunE: needsCommand,
		Long: `A server settles its journal itself; metrics show what waits there. These commands
are for the journal of a server that will not come back, and work on its folder.`,
	}
	cmd.AddCommand(newJournalStatus(sys), newJournalList(sys), newJournalSettle(sys))
	return cmd
}

// journalWork is a command on a journal's folder.
type journalWork struct {
	sys *system
	out output
}

func (w *journalWork) bind(cmd *cobra.Command) {
	storeFlags(cmd)
	for _, s := range settings {
		if s.key == "data" || s.key == "journal" || s.key == "journal_size" {
			s.bind(cmd, serveDefault)
		}
	}
	w.out.bind(cmd)
}

func (w *journalWork) load(cmd *cobra.Command) (*config, error) {
	if err := w.out.validate(); err != nil {
		return nil, err
	}
	return loadConfig(w.sys, cmd.Flags(), serveDefault)
}

// open opens the journal if there is one. What a crash tore is cut off.
func (w *journalWork) open(c *config) (*journal.Journal, error) {
	dir := c.journalDir()
	if dir == "" {
		return nil, usageError("--journal is missing: the folder of the journal")
	}
	if _, err := os.Stat(dir); err != nil {
		return nil, exit(exitPrecondition, fmt.Errorf("there is no journal in %s: %w", dir, err))
	}
	j, err := journal.New(journal.Config{Dir: dir, BytesMax: int64(c.JournalSize), Clock: w.sys.now})
	if errors.Is(err, journal.ErrLocked) {
		return nil, exit(exitPrecondition, err)
	}
	return j, err
}

// with has a command work on the journal.
func (w *journalWork) with(cmd *cobra.Command, work func(*journal.Journal) error) error {
	c, err := w.load(cmd)
	if err != nil {
		return err
	}
	j, err := w.open(c)
	if err != nil {
		return err
	}
	return errors.Join(work(j), j.Close())
}

// journalStatus is what `warifu journal status` prints.
type journalStatus struct {
	Entries  uint64 `json:"entries"`
	Files    int    `json:"files"`
	Bytes    int64  `json:"bytes"`
	BytesMax int64  `json:"bytes_max"`
	Oldest   string `json:"oldest,omitempty"`
}

func newJournalStatus(sys *system) *cobra.Command {
	w := &journalWork{sys: sys}
	cmd := &cobra.Command{Use: "status", Short: "Show how much waits in a journal", Args: cobra.NoArgs}
	w.bind(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		return w.with(cmd, func(j *journal.Journal) error {
			n := j.Stats()
			s := journalStatus{Entries: n.Entries, Files: n.Segments, Bytes: n.Bytes, BytesMax: n.BytesMax}
			if n.Oldest != claim.Never {
				s.Oldest = n.Oldest.Std().Format(time.RFC3339)
			}
			return w.out.write(sys.stdout, s, func(out io.Writer) {
				row(out, "entries", fmt.Sprint(s.Entries))
				row(out, "oldest", orDash(s.Oldest))
				row(out, "files", fmt.Sprint(s.Files))
				row(out, "bytes", fmt.Sprintf("%d of %d", s.Bytes, s.BytesMax))
			})
		})
	}
	return cmd
}

// journalEntry is one line of `warifu journal list`.
type journalEntry struct {
	Time      string         `json:"time"`
	Tenant    claim.TenantID `json:"tenant_id"`
	Consumer  string         `json:"consumer"`
	EventID   string         `json:"event_id"`
	Attempt   string         `json:"attempt_id"`
	KeyID     string         `json:"key_id,omitempty"`
	RequestID string         `json:"request_id,omitempty"`
}

func newJournalList(sys *system) *cobra.Command {
	w := &journalWork{sys: sys}
	var limit int
	cmd := &cobra.Command{Use: "list", Short: "List what waits in a journal, oldest first, event IDs included", Args: cobra.NoArgs}
	w.bind(cmd)
	cmd.Flags().IntVar(&limit, "limit", 100, "at most so many; 0: all")
	cmd.RunE = func(*cobra.Command, []string) error {
		if limit < 0 {
			return usageError("--limit %d is negative", limit)
		}
		return w.with(cmd, func(j *journal.Journal) error {
			entries := []journalEntry{}
			for r, err := range j.All(0) {
				if err != nil {
					return err
				}
				if entries = append(entries, entryOf(&r)); len(entries) == limit {
					break
				}
			}
			return w.out.write(sys.stdout, entries, func(out io.Writer) {
				row(out, "TIME", "TENANT", "CONSUMER", "EVENT ID", "ATTEMPT", "KEY", "REQUEST")
				for _, e := range entries {
					row(out, e.Time, fmt.Sprint(e.Tenant), plain(e.Consumer), plain(e.EventID), e.Attempt, orDash(plain(e.KeyID)), orDash(plain(e.RequestID)))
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
