// Package presence lists the servers that share a store. Each server writes a periodic heartbeat to
// an expiring registry entry, and deletes it at shutdown. A server that crashes or loses the store
// is listed as silent until its entry expires.
package presence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// Every is the heartbeat interval.
	Every = 10 * time.Second
	// SilentAfter is the heartbeat age at which a server is reported as silent.
	SilentAfter = 3 * Every
	// ForgottenAfter is the heartbeat age at which a server is no longer listed.
	ForgottenAfter    = 15 * time.Minute
	deregisterTimeout = 2 * time.Second
	firstRetryDelay   = 50 * time.Millisecond

	notePrefix = "server/"
)

// Notes stores expiring entries. registry.Registry implements it.
type Notes interface {
	PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error
	DropNote(ctx context.Context, name string) error
	Notes(ctx context.Context, prefix string) (registry.Notes, error)
}

// Report is the content of a heartbeat.
type Report struct {
	// Name is a display name, usually the host name.
	Name    string    `json:"name"`
	Version string    `json:"version"`
	Started time.Time `json:"started"`
	// Draining is true while the server shuts down.
	Draining bool `json:"draining,omitempty"`
	// ClaimsPerSecond and P99Seconds cover the latest sampling interval of package overview.
	ClaimsPerSecond float64 `json:"claims_per_second"`
	P99Seconds      float64 `json:"p99_seconds"`
	// NoJournal is true if the server cannot fail open.
	NoJournal bool `json:"no_journal,omitempty"`
	// Features is what the server supports.
	Features Feature `json:"features,omitempty"`
}

// Member is a server with its latest heartbeat.
type Member struct {
	ID string
	Report
	// Heard is the age of the heartbeat, by the store's clock.
	Heard time.Duration
}

// Silent reports whether the server has missed several heartbeats.
func (m *Member) Silent() bool { return m.Heard >= SilentAfter }

// Config of a Presence. All but Logger and SoleServer are required.
type Config struct {
	Notes Notes
	// ID uniquely identifies this process among the servers that share the store.
	ID string
	// Report returns the content of the next heartbeat.
	Report func() Report
	// Pause waits, or returns the context's error.
	Pause  func(context.Context, time.Duration) error
	Logger *slog.Logger
	// SoleServer means that no other server can have the store open, so any other heartbeat is
	// that of a crashed predecessor.
	SoleServer bool
}

// Presence writes and reads heartbeats. It is safe for concurrent use.
type Presence struct{ Config }

// New validates cfg. Heartbeats start with Run.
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

// Run writes heartbeats until ctx is done, and then deletes the server's entry.
func (p *Presence) Run(ctx context.Context) error {
	failing, listed := false, false
	for n := 0; ; n++ {
		err := p.heartbeat(ctx)
		if ctx.Err() == nil && (err != nil) != failing {
			failing = err != nil
			p.Logger.Info("server heartbeat status changed", "ok", !failing, "cause", err)
		}
		wait := Every
		if listed = listed || err == nil; !listed { // a store copy would not notice this server
			wait = backoff.Exponential(firstRetryDelay, Every, n)
		}
		if p.Pause(ctx, wait) != nil {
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

// Members returns the servers with an unexpired heartbeat, ordered by ID.
func (p *Presence) Members(ctx context.Context) ([]Member, error) {
	all, err := p.Notes.Notes(ctx, notePrefix)
	if err != nil {
		return nil, fmt.Errorf("read server heartbeats: %w", err)
	}
	members := make([]Member, 0, len(all.Notes))
	for i := range all.Notes {
		n := &all.Notes[i]
		// An entry expires ForgottenAfter after its heartbeat, so the time left gives its age.
		m := Member{ID: n.Name[len(notePrefix):], Heard: max(0, ForgottenAfter-n.Until.Sub(all.Now))}
		if err := json.Unmarshal(n.Doc, &m.Report); err != nil { // still list a server whose version uses another format
			m.Report = Report{}
		}
		members = append(members, m)
	}
	return members, nil
}
