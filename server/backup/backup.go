// Package backup makes backups of a store that is in use: when somebody asks, and by
// itself now and then.
//
// Where a backup lies, and what it is made of, is the store's to know. One is made at a
// time, in a folder of this server; taking it to another machine is for whoever runs it.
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
	"time"
)

const (
	// KeepDefault is how many whole backups stay.
	KeepDefault = 7
	// KeepMax bounds them, and what a list returns.
	KeepMax = 1000
	// EveryMin is the shortest time between two that nobody asked for.
	EveryMin = time.Minute
	// retryAfter is when one that failed is tried again, and lookEvery how often a server
	// looks whether one is due. One that has taken takesMax is broken off.
	retryAfter    = 10 * time.Minute
	pollInterval  = 30 * time.Second
	backupTimeout = 24 * time.Hour

	namePrefix = "backup-"
	nameLayout = namePrefix + "20060102T150405Z"
)

var (
	// ErrRunning says that another one is being made, and nothing was done.
	ErrRunning = errors.New("a backup is in progress; wait for it to finish")
	// ErrNamed says that one was begun in the same second, by this server's clock, and
	// nothing was done.
	ErrNamed = errors.New("another backup started in the same second; retry in a second")
	// ErrRoom says that the disk has not the room: delete backups, or have more disk.
	ErrRoom = errors.New("not enough disk space for a backup")
	// ErrNone says that there is no backup of that name.
	ErrNone = errors.New("no such backup")
)

// Made is a backup as its folder says.
type Made struct {
	Name string
	// Whole: it can be restored. The rest is known of those only.
	Whole bool
	// Unended: it was begun and has no manifest. One that is neither has a manifest that is
	// damaged, or that another version of this program wrote: nobody deletes it unasked.
	Unended bool
	// Of is the store's time that it is of: whatever was acknowledged before is in it.
	Of    time.Time
	Files int
	Bytes int64
}

// Store makes backups. Names are those that a Keeper gives.
type Store interface {
	Backup(ctx context.Context, name string) (Made, error)
	// List returns all folders whose names IsName takes.
	List() ([]Made, error)
	// Delete leaves no part of one that looks whole.
	Delete(name string) error
	// Room returns the bytes that are free where backups are, and those that have to be:
	// what one may come to take while it is kept, and what others need.
	Room() (free, needs int64, err error)
}

// IsName reports whether a folder's name is that of a backup.
func IsName(name string) bool {
	_, err := time.Parse(nameLayout, name)
	return err == nil && strings.HasPrefix(name, namePrefix)
}

// Config of a Keeper. All but Every, Keep and Logger are required.
type Config struct {
	Store Store
	// Every is how often one is made without being asked for; 0: never.
	Every time.Duration
	// Keep is how many whole ones stay; KeepDefault when 0.
	Keep  int
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause  func(context.Context, time.Duration) error
	Logger *slog.Logger
}

// Keeper makes backups and deletes those that are too many. It is safe for concurrent
// use; Run makes what Start asks for.
type Keeper struct {
	Config
	requests chan string

	mu struct {
		sync.Mutex
		running     string
		lastName    string    // the last one that was begun
		lastAttempt time.Time // when it was, or was not for want of room
		stats       Stats
	}
}

// Stats is what a server knows of its backups.
type Stats struct {
	// Last is when the last whole one was begun, of those in the folder; zero: none is.
	Last time.Time
	// Every is the Config's. Failures counts those that failed since the start, and Error
	// is what the last one met, if none was made since.
	Every    time.Duration
	Failures int64
	Error    string
}

// New checks the configuration, looks at the folder, and starts nothing.
func New(cfg Config) (*Keeper, error) {
	if cfg.Store == nil || cfg.Clock == nil || cfg.Pause == nil {
		return nil, errors.New("backup: Store, Clock and Pause are required")
	}
	if cfg.Every != 0 && cfg.Every < EveryMin || cfg.Keep < 0 || cfg.Keep > KeepMax {
		return nil, fmt.Errorf("backup: Every must be 0 or at least %v, and Keep must be 1-%d", EveryMin, KeepMax)
	}
	if cfg.Keep == 0 {
		cfg.Keep = KeepDefault
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Keeper{Config: cfg, requests: make(chan string, 1)}
	k.mu.stats.Every = cfg.Every
	return k, k.refreshLast()
}

// List returns all backups, newest first; the one that is being made is not whole.
func (k *Keeper) List() ([]Made, error) {
	running := k.Running()
	all, err := k.Store.List()
	if err != nil {
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	if running != "" && !slices.ContainsFunc(all, func(m Made) bool { return m.Name == running }) {
		all = append(all, Made{Name: running, Unended: true}) // it has no folder yet
	}
	slices.SortFunc(all, func(a, b Made) int { return strings.Compare(b.Name, a.Name) }) // names sort by time
	return all, nil
}

// Running is the name of the one that is being made; "": none is.
func (k *Keeper) Running() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.running
}

// Stats returns what is known now.
func (k *Keeper) Stats() Stats {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.stats
}

// Check reports whether one could be begun: ErrRunning, ErrRoom, or what the disk says.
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

// Start has Run make one, and returns its name; the errors are those of Check, and ErrNamed.
func (k *Keeper) Start() (string, error) {
	if err := k.Check(); err != nil {
		return "", err
	}
	now := k.Clock()
	name := now.UTC().Format(nameLayout)
	exists, err := k.has(name) // names are of seconds, and clocks are set back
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
	k.requests <- name // there is room: the one before has ended
	return name, nil
}

// Delete deletes one that is not being made.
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
	return k.refreshLast() // it may have been the last
}

// has reports whether the folder has one of that name.
func (k *Keeper) has(name string) (bool, error) {
	all, err := k.List()
	return slices.ContainsFunc(all, func(m Made) bool { return m.Name == name }), err
}

// refreshLast finds the last whole one. The store's time says which it is: it never runs back, and
// names are of a clock that does.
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

// newestFirst puts newer ones first.
func newestFirst(a, b Made) int { return cmp.Or(b.Of.Compare(a.Of), strings.Compare(b.Name, a.Name)) }

// setLast remembers the last whole one; one without a name: there is none.
func (k *Keeper) setLast(m Made) {
	began := time.Time{}
	if m.Name != "" {
		began, _ = time.Parse(nameLayout, m.Name) // it is a name
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.stats.Last = began
}
