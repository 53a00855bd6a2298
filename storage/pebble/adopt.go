package pebble

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/claim"
)

// ErrNotCopied means that Adopt was asked to confirm a store that needs no confirmation.
var ErrNotCopied = errors.New("the data directory is not an unconfirmed copy")

// AdoptConfig configures Adopt.
type AdoptConfig struct {
	// Dir is the directory of an existing store. Clock is the wall clock. Both are required.
	Dir   string
	Clock func() time.Time
	// FS is the operating system's file system when nil.
	FS vfs.FS
	// Outdated means that the original may have been used after the copy was made. It also applies
	// to a store that shows no sign of being a copy, such as a disk snapshot.
	Outdated bool
	// Finish, if set, is called with the store and the store time of the copy, before any other
	// process can open it. It can record there that later writes were lost.
	Finish func(ctx context.Context, s *Store, lastWrite claim.Time) error
}

// Adopt makes a file copy of a store usable. In an outdated copy, it advances store time and
// fencing tokens as Restore does. If Adopt is interrupted, Open returns ErrCopied until it has been
// repeated.
func Adopt(ctx context.Context, a AdoptConfig) (err error) {
	cfg := Config{Dir: a.Dir, FS: a.FS, Clock: a.Clock, NoFilter: true, AllowUnconfirmed: true, outdated: a.Outdated}
	if !a.Outdated {
		// A frozen monotonic clock leaves it to the server to decide whether the wall clock has jumped.
		cfg.Monotonic = func() time.Duration { return 0 }
	}
	s, err := Open(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if s.stamper.unconfirmed == nil {
		return ErrNotCopied
	}
	if a.Outdated {
		if err := s.skipFences(ctx); err != nil {
			return fmt.Errorf("advance the fencing tokens: %w", err)
		}
	}
	if a.Finish != nil {
		if err := a.Finish(ctx, s, s.stamper.unconfirmed.LastWrite); err != nil {
			return err
		}
	}
	return s.stampNow()
}

// skipFences durably raises the ceiling of the fencing tokens, which is their floor after a restart.
func (s *Store) skipFences(ctx context.Context) error {
	reg := registryStore{s}
	end, err := reg.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	wait, err := reg.write(ctx, func(b *builder) {
		b.forced, b.fenceMax = true, restoredCeiling(s.mu.last.ceil, b.now)
	})
	if err != nil {
		return err
	}
	return wait()
}
