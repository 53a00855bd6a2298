// Package backup runs online backups, on request and on a schedule, and deletes old ones.
//
// An implementation of [Store] decides the format and location of the backups. They run one at a
// time and stay on this server. The operator must copy them to another machine.
package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// KeepDefault is the default for Config.Keep.
	KeepDefault = 7
	// KeepMax bounds Config.Keep and the length of a listing.
	KeepMax = 1000
	// EveryMin is the shortest interval between scheduled backups.
	EveryMin = time.Minute
	// retryAfter is the delay before a failed scheduled backup is retried.
	retryAfter    = 10 * time.Minute
	pollInterval  = 30 * time.Second
	backupTimeout = 24 * time.Hour

	namePrefix = "backup-"
	nameLayout = namePrefix + "20060102T150405Z"
)

var (
	// ErrRunning means that a backup is in progress. Nothing was changed.
	ErrRunning = errors.New("a backup is in progress; wait for it to finish")
	// ErrNamed means that the new backup's name, a timestamp in seconds, is taken. Retry in a
	// second.
	ErrNamed = errors.New("another backup started in the same second; retry in a second")
	// ErrRoom means that the disk is too full. Delete backups or add space.
	ErrRoom = errors.New("not enough disk space for a backup")
	// ErrNone means that no backup has that name.
	ErrNone = errors.New("no such backup")
)

// Made describes a backup on disk.
type Made struct {
	Name string
	// Whole means that the backup is complete. Of, Files and Bytes are set only then.
	Whole bool
	// Unended means that the backup lacks its manifest, the file that is written last. If neither
	// Whole nor Unended is set, the manifest is corrupt or from another version, and the backup is
	// never deleted automatically.
	Unended bool
	// Of is the store time of the backup. It contains every write acknowledged before then.
	Of    time.Time
	Files int
	Bytes int64
}

// Store creates, lists and deletes backups. The Keeper chooses their names.
type Store interface {
	Backup(ctx context.Context, name string) (Made, error)
	// List returns all backup directories whose names satisfy IsName.
	List() ([]Made, error)
	// Delete deletes a backup. If it is interrupted, the remains must not look complete.
	Delete(name string) error
	// Room returns the free and the required bytes on the backup disk. The requirement covers one
	// backup's eventual size plus a reserve for other users of the disk.
	Room() (free, needs int64, err error)
}

// IsName reports whether name has the form of a backup's name.
func IsName(name string) bool {
	_, err := time.Parse(nameLayout, name)
	return err == nil && strings.HasPrefix(name, namePrefix)
}

// Config configures a Keeper. Store, Clock and Pause are required.
type Config struct {
	Store Store
	// Every is the interval between scheduled backups. Zero disables them.
	Every time.Duration
	// Keep is the number of complete backups to retain. Default: KeepDefault.
	Keep  int
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause  func(context.Context, time.Duration) error
	Logger *slog.Logger
}

// Keeper schedules, creates and prunes backups. It is safe for concurrent use.
type Keeper struct {
	Config
	requests chan string
	percent  atomic.Int64 // of the running backup

	mu struct {
		sync.Mutex
		running     string
		lastName    string    // name of the last backup started
		lastAttempt time.Time // when a backup last started or failed to start
		stats       Stats
	}
}

// Stats is the status of a server's backups.
type Stats struct {
	// Last is the start time of the newest complete backup on disk, or zero if there is none.
	Last time.Time
	// Every is Config.Every. Failures counts failed backups since the process started. Error is the
	// last failure's message, which a successful backup clears.
	Every    time.Duration
	Failures int64
	Error    string
}

// New validates cfg and lists the existing backups. Call Run to start the Keeper.
func New(cfg Config) (*Keeper, error) {
	if cfg.Store == nil || cfg.Clock == nil || cfg.Pause == nil {
		return nil, errors.New("backup: Store, Clock and Pause are required")
	}
	if cfg.Every != 0 && cfg.Every < EveryMin || cfg.Keep < 0 || cfg.Keep > KeepMax {
		return nil, fmt.Errorf("backup: Every must be 0 or at least %v, and Keep must be 1-%d", EveryMin, KeepMax)
	}
	cfg.Keep = cmp.Or(cfg.Keep, KeepDefault)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Keeper{Config: cfg, requests: make(chan string, 1)}
	k.mu.stats.Every = cfg.Every
	return k, k.refreshLast()
}

// List returns all backups, newest first, including one in progress.
func (k *Keeper) List() ([]Made, error) {
	running := k.Running()
	all, err := k.Store.List()
	if err != nil {
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	if running != "" && !slices.ContainsFunc(all, func(m Made) bool { return m.Name == running }) {
		all = append(all, Made{Name: running, Unended: true}) // its directory does not exist yet
	}
	slices.SortFunc(all, func(a, b Made) int { return strings.Compare(b.Name, a.Name) }) // names sort by time
	return all, nil
}

// Running returns the name of the backup in progress, or "".
func (k *Keeper) Running() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.running
}

// PercentDone returns how far the backup in progress is, from 0 to 100.
func (k *Keeper) PercentDone() int { return int(k.percent.Load()) }

// Stats returns the current status.
func (k *Keeper) Stats() Stats {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.stats
}

// Check returns nil if a backup could start now, or else ErrRunning, ErrRoom or a disk error.
func (k *Keeper) Check() error {
	if k.Running() != "" {
		return ErrRunning
	}
	free, needs, err := k.Store.Room()
	if err != nil {
		return fmt.Errorf("check free disk space for a backup: %w", err)
	}
	if free < needs {
		return fmt.Errorf("%w: %d bytes are free and %d are required", ErrRoom, free, needs)
	}
	return nil
}

// Start queues a backup for Run and returns its name. It fails like Check, or with ErrNamed.
func (k *Keeper) Start() (string, error) {
	if err := k.Check(); err != nil {
		return "", err
	}
	now := k.Clock()
	name := now.UTC().Format(nameLayout)
	exists, err := k.has(name) // a name repeats within a second, or if the clock is set back
	if err != nil {
		return "", err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.mu.running != "" {
		return "", ErrRunning
	}
	if exists || name == k.mu.lastName {
		return "", ErrNamed
	}
	k.mu.running, k.mu.lastName, k.mu.lastAttempt = name, name, now
	k.percent.Store(0)
	k.requests <- name // cannot block, because no backup is running
	return name, nil
}

// Delete deletes a backup, unless it is in progress.
func (k *Keeper) Delete(name string) error {
	if !IsName(name) {
		return ErrNone
	}
	if k.Running() == name {
		return ErrRunning
	}
	switch exists, err := k.has(name); {
	case err != nil:
		return err
	case !exists:
		return ErrNone
	}
	if err := k.Store.Delete(name); err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	return k.refreshLast() // the deleted backup may have been the newest
}

func (k *Keeper) has(name string) (bool, error) {
	all, err := k.List()
	return slices.ContainsFunc(all, func(m Made) bool { return m.Name == name }), err
}

// refreshLast updates Stats.Last from the disk. It picks the newest backup by store time, because
// names come from the wall clock, which can go back.
func (k *Keeper) refreshLast() error {
	all, err := k.List()
	if err != nil {
		return err
	}
	var last Made
	for _, m := range all {
		if m.Whole && (!last.Whole || newestFirst(m, last) < 0) {
			last = m
		}
	}
	k.setLast(last)
	return nil
}

func newestFirst(a, b Made) int { return cmp.Or(b.Of.Compare(a.Of), strings.Compare(b.Name, a.Name)) }

// setLast sets Stats.Last to m's start time, or clears it if m is the zero value.
func (k *Keeper) setLast(m Made) {
	began := time.Time{}
	if m.Name != "" {
		began, _ = time.Parse(nameLayout, m.Name) // the name satisfies IsName
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.stats.Last = began
}
