// Package presence tells the servers of an installation of each other: each notes now
// and then that it is up, in the store that they share, and whoever asks reads the notes.
//
// A server that ends takes its note with it. One that was killed, or cannot reach the
// store, is silent first, and forgotten after a while.
package presence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

const (
	// Every is how often a server notes that it is up.
	Every = 10 * time.Second
	// SilentAfter is when a server that notes nothing is said to be silent.
	SilentAfter = 3 * Every
	// ForgottenAfter is when it is not named any more.
	ForgottenAfter = 15 * time.Minute
	// deregisterTimeout bounds the last call of a server that ends.
	deregisterTimeout = 2 * time.Second

	notePrefix = "server/"
)

// Notes keep what servers say. registry.Registry does.
type Notes interface {
	PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error
	DropNote(ctx context.Context, name string) error
	Notes(ctx context.Context, prefix string) (registry.Notes, error)
}

// Report is what a server says of itself.
type Report struct {
	// Name is what people call it: its host. Version is the program's.
	Name    string    `json:"name"`
	Version string    `json:"version"`
	Started time.Time `json:"started"`
	// Draining: it takes no more calls and will end.
	Draining bool `json:"draining,omitempty"`
	// ClaimsPerSecond and P99Seconds are those of the last step of its overview.
	ClaimsPerSecond float64 `json:"claims_per_second"`
	P99Seconds      float64 `json:"p99_seconds"`
}

// Member is a server as the others see it.
type Member struct {
	ID string
	Report
	// Heard is how long ago it said so, by the store's clock.
	Heard time.Duration
}

// Silent says that something is wrong with the server, or between it and the store.
func (m *Member) Silent() bool { return m.Heard >= SilentAfter }

// Config of a Presence. All but Logger are required.
type Config struct {
	Notes Notes
	// ID names this process among all servers of the store.
	ID string
	// Report says what it is to say now.
	Report func() Report
	// Pause waits, or returns the context's error.
	Pause  func(context.Context, time.Duration) error
	Logger *slog.Logger
}

// Presence says that a server is up. It is safe for concurrent use.
type Presence struct{ Config }

// New checks the configuration and starts nothing.
func New(cfg Config) (*Presence, error) {
	if cfg.Notes == nil || cfg.Report == nil || cfg.Pause == nil {
		return nil, errors.New("presence: Notes, Report and Pause are required")
	}
	if cfg.ID == "" {
		return nil, errors.New("presence: an ID is required")
	}
	if err := registry.CheckNoteName(notePrefix + cfg.ID); err != nil {
		return nil, fmt.Errorf("presence: the ID %q: %w", cfg.ID, err)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Presence{cfg}, nil
}

// Run notes that the server is up until ctx ends, and then that it is not.
func (p *Presence) Run(ctx context.Context) error {
	failing := false
	for {
		err := p.heartbeat(ctx)
		if ctx.Err() == nil && (err != nil) != failing {
			failing = err != nil
			p.Logger.Info("server heartbeat status changed", "told", !failing, "cause", err)
		}
		if p.Pause(ctx, Every) != nil {
			break
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deregisterTimeout)
	defer cancel()
	if err := p.Notes.DropNote(ctx, notePrefix+p.ID); err != nil {
		p.Logger.Info("cannot remove this server's heartbeat; other servers will list it as silent", "cause", err)
	}
	return nil
}

func (p *Presence) heartbeat(ctx context.Context) error {
	doc, err := json.Marshal(p.Report())
	if err != nil {
		return fmt.Errorf("encode heartbeat: %w", err)
	}
	return p.Notes.PutNote(ctx, notePrefix+p.ID, doc, ForgottenAfter)
}

// Members returns all servers that were heard of lately, by their IDs.
func (p *Presence) Members(ctx context.Context) ([]Member, error) {
	all, err := p.Notes.Notes(ctx, notePrefix)
	if err != nil {
		return nil, fmt.Errorf("read server heartbeats: %w", err)
	}
	members := make([]Member, 0, len(all.Notes))
	for i := range all.Notes {
		n := &all.Notes[i]
		m := Member{ID: n.Name[len(notePrefix):], Heard: max(0, ForgottenAfter-n.Until.Sub(all.Now))}
		if err := json.Unmarshal(n.Doc, &m.Report); err != nil { // of another version: it is up all the same
			m.Report = Report{}
		}
		members = append(members, m)
	}
	return members, nil
}
