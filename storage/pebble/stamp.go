package pebble

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// A copy of a store's directory is a valid store, but it may lack later claims. To notice one, the
// store keeps a stamp: a file that holds its own fileID. No copy of that file matches its contents.
//
// A tool that overwrites files in place keeps their IDs. The store therefore replaces the stamp
// with a new file when it opens, while it runs and when it closes.
const (
	// StampName is the name of the stamp in the store's directory.
	StampName     = "STAMP"
	stampInterval = time.Second

	stampNotRenewed = "cannot renew the data directory's stamp"
)

// ErrCopied means that the store's directory is a file copy, which may be out of date. Adopt makes
// it usable.
var ErrCopied = errors.New("the data directory is a file copy, and may lack claims that were made after it")

type stamp struct {
	File fileID `json:"file"`
	// Segment is the log segment that was in use. It reveals a copy from which the stamp was left
	// out, as rsync does with a file of unchanged size and time.
	Segment     uint64 `json:"segment"`
	SegmentFile fileID `json:"segment_file"`
	// Unconfirmed means that the store is known to be a copy. LastWrite is then the store time of
	// the copy. Opening the store destroys the evidence for both, so they are saved first.
	Unconfirmed bool       `json:"unconfirmed,omitempty"`
	LastWrite   claim.Time `json:"last_write_us,omitempty"`
}

// evidence is what a directory reveals about its origin.
type evidence struct {
	stamp    *stamp // nil if there is none, as in a store from release 0.2.0 or earlier
	file     fileID // of the stamp
	segments map[uint64]fileFacts
}

func (e *evidence) copied() bool {
	if e.replaced() {
		return true
	}
	return e.stamp != nil && len(e.segments) > 0 && slices.Max(slices.Collect(maps.Keys(e.segments))) < e.stamp.Segment
}

// replaced is the part of copied that also holds for an open store, whose segments come and go
// while they are listed.
func (e *evidence) replaced() bool {
	if e.stamp == nil {
		// Setting the clock back can backdate a file too, so this is only the fallback.
		return slices.ContainsFunc(slices.Collect(maps.Values(e.segments)), fileFacts.backdated)
	}
	return e.stamp.Unconfirmed || e.stamp.File.differs(e.file) || e.stamp.SegmentFile.differs(e.segments[e.stamp.Segment].fileID)
}

func readEvidence(fs vfs.FS, dir string) (*evidence, error) {
	e := &evidence{segments: map[uint64]fileFacts{}}
	if err := e.readStamp(fs, dir); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read the stamp: %w", err)
	}
	numbers, err := segments(fs, dir)
	if err != nil {
		return nil, err
	}
	for _, number := range numbers {
		facts, err := factsAt(fs, fs.PathJoin(dir, segmentName(number)))
		if err == nil {
			e.segments[number] = facts
		} else if !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}
	return e, nil
}

func (e *evidence) readStamp(fs vfs.FS, dir string) (err error) {
	f, err := fs.Open(fs.PathJoin(dir, StampName))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	facts, err := factsOf(f)
	if err != nil {
		return err
	}
	data, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	e.stamp, e.file = new(stamp), facts.fileID
	if json.Unmarshal(data, e.stamp) != nil { // the store writes it atomically, so something else did not
		e.stamp = &stamp{Unconfirmed: true}
	}
	return nil
}

func writeStamp(fs vfs.FS, dir string, st stamp) error {
	err := replaceFile(fs, dir, StampName, func(f vfs.File) error {
		facts, err := factsOf(f)
		if err != nil {
			return err
		}
		st.File = facts.fileID
		return json.NewEncoder(f).Encode(st)
	})
	if err != nil {
		return fmt.Errorf("write the stamp: %w", err)
	}
	return nil
}

// CheckCopy returns ErrCopied if the store in dir, which no server may have open, is a file copy.
// It changes nothing.
func CheckCopy(dir string) error {
	e, err := readEvidence(vfs.Default, dir)
	if err == nil && e.copied() {
		return ErrCopied
	}
	return err
}

// DetectsCopies reports whether the file system of the store in dir tells a file from its copy.
func DetectsCopies(dir string) (bool, error) {
	facts, err := factsAt(vfs.Default, vfs.Default.PathJoin(dir, identityName))
	return facts.fileID != fileID{}, err
}

// stamper is the store's state for its stamp. It does not change after Open.
type stamper struct {
	// active means that the store renews the stamp. It does not in memory, or in an unconfirmed copy.
	active bool
	// unconfirmed is the stamp of a copy that was opened despite ErrCopied, or nil.
	unconfirmed *stamp
}

// checkCopy runs before the engine opens, because the engine deletes files that it does not know.
func (s *Store) checkCopy(exists bool) error {
	if ok, err := onDisk(s.cfg.FS, s.cfg.Dir); err != nil || !ok {
		return err
	}
	e, err := readEvidence(s.cfg.FS, s.cfg.Dir)
	switch {
	case err != nil:
		return err
	case !exists || !e.copied() && !s.cfg.outdated:
		s.stamper.active = true
		return nil
	case !s.cfg.AllowUnconfirmed:
		return ErrCopied
	case e.stamp != nil && e.stamp.LastWrite != 0:
		s.stamper.unconfirmed = e.stamp
		return nil
	}
	last, err := StoredTime(s.cfg.Dir)
	if err != nil {
		return err
	}
	s.stamper.unconfirmed = &stamp{Unconfirmed: true, LastWrite: last}
	return writeStamp(s.cfg.FS, s.cfg.Dir, *s.stamper.unconfirmed)
}

// stampNow replaces the stamp with one that declares the directory an original.
func (s *Store) stampNow() error {
	s.wal.mu.Lock()
	number := s.wal.mu.cur.number
	s.wal.mu.Unlock()
	facts, err := factsAt(s.cfg.FS, s.wal.path(number))
	if err != nil && !errors.Is(err, os.ErrNotExist) { // a busy store may have released it already
		return fmt.Errorf("write the stamp: %w", err)
	}
	return writeStamp(s.cfg.FS, s.cfg.Dir, stamp{Segment: number, SegmentFile: facts.fileID})
}

// renewStamp returns ErrCopied if a copy was put over the open store, whose writes may then go to
// deleted files. A new stamp would hide that from the next start.
func (s *Store) renewStamp() error {
	if !s.stamper.active {
		return nil
	}
	e, err := readEvidence(s.cfg.FS, s.cfg.Dir)
	if err != nil {
		return err
	}
	if e.replaced() {
		return ErrCopied
	}
	return s.stampNow()
}

// runStamper renews the stamp until the store closes. A failure, as on a full disk, leaves the
// previous stamp, which is still valid.
func (s *Store) runStamper(ctx context.Context) error {
	tick := time.NewTicker(stampInterval)
	defer tick.Stop()
	for failing := false; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-s.closing:
			return nil
		case <-tick.C:
		}
		err := s.renewStampIfOpen()
		if errors.Is(err, ErrCopied) {
			return s.markCorrupt(fmt.Errorf("%w: the files in %s were replaced while the store was open", storage.ErrDamaged, s.cfg.Dir))
		}
		if err != nil && !failing {
			s.cfg.Logger.Warn(stampNotRenewed, "cause", err)
		}
		failing = err != nil
	}
}

func (s *Store) renewStampIfOpen() error {
	s.closeMu.RLock()
	defer s.closeMu.RUnlock()
	if s.isClosing() {
		return nil
	}
	return s.renewStamp()
}
