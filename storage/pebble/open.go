package pebble

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storetime"
)

// formatVersion pins the on-disk format of the engine (Pebble), so that a library upgrade does not
// change it.
const formatVersion = pebble.FormatValueSeparation

// engineMemTableBytes is small, because the engine's memtable is unused. The store has its own
// memtables and write-ahead log, and gives the engine only finished table files.
const engineMemTableBytes = 1 << 20

// Open opens or creates the store in cfg.Dir. It returns storage.ErrDamaged if an acknowledged
// write may be missing, and ErrCopied if the directory is a file copy.
func Open(cfg Config) (*Store, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if err := CheckNotBackup(cfg.FS, cfg.Dir); err != nil { // before the lock adds a file to it
		return nil, fmt.Errorf("open store: %w", err)
	}
	if err := makeDir(cfg.FS, cfg.Dir); err != nil {
		return nil, fmt.Errorf("open store: %w", err)
	}
	lock, err := pebble.LockDirectory(cfg.Dir, cfg.FS)
	if err != nil {
		return nil, fmt.Errorf("open store: %s is in use by another process, or cannot be locked: %w", cfg.Dir, err)
	}
	s := &Store{cfg: cfg, lock: lock, closing: make(chan struct{}), seed: maphash.MakeSeed(), wal: newWAL(&cfg)}
	s.flushDone.L = &s.mu
	s.eraseLock, s.ingestLock = make(chan struct{}, 1), make(chan struct{}, 1)
	s.registryLock, s.activityLock = make(chan struct{}, 1), make(chan struct{}, 1)
	s.mu.memtables.active = newMemtable(s.seed)
	s.flusher.init()
	s.clock = clock{wall: cfg.Clock, Clock: storetime.New(cfg.Monotonic)}
	if err := s.open(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return s, nil
}

func (s *Store) open() error {
	names, err := s.cfg.FS.List(s.cfg.Dir)
	if err != nil {
		return s.wrapOpenError(err)
	}
	if hasRestoreMarker(names) && !s.cfg.restoring {
		return fmt.Errorf("open store: %w: a restore into %s did not finish; delete the directory and restore again",
			storage.ErrDamaged, s.cfg.Dir)
	}
	exists, err := s.readIdentity()
	if err != nil {
		return err
	}
	if err := restrictStore(s.cfg.FS, s.cfg.Dir, names); err != nil {
		s.cfg.Logger.Warn("other users can read some of the store's files; make this user their owner", "cause", err)
	}
	if exists {
		end := s.cfg.Clock().Add(catchUpPeriod)
		s.pacer.catchingUp = func() bool { return s.cfg.Clock().Before(end) }
	} else if err := s.checkNeverUsed(); err != nil {
		return err
	}
	if err := s.checkCopy(exists); err != nil {
		return s.wrapOpenError(err)
	}
	if err := s.openDB(exists); err != nil {
		return err
	}
	if !exists {
		if err := s.create(); err != nil {
			return errors.Join(err, s.db.Close())
		}
	}
	return s.start()
}

func (s *Store) corruptOnOpen(reason string) error {
	return fmt.Errorf("open store: %w: %s: %s; restore it from a backup", storage.ErrDamaged, s.cfg.Dir, reason)
}

// checkNeverUsed looks for tables and later log segments, which a store writes only after its
// identity file. It runs before the engine opens, because a new engine deletes unknown tables.
func (s *Store) checkNeverUsed() error {
	numbers, err := segments(s.cfg.FS, s.cfg.Dir)
	if err != nil {
		return s.wrapOpenError(err)
	}
	names, err := s.cfg.FS.List(s.cfg.FS.PathJoin(s.cfg.Dir, "db"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return s.wrapOpenError(err)
	}
	if slices.ContainsFunc(numbers, func(n uint64) bool { return n > firstSegment }) ||
		slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, ".sst") }) {
		return s.corruptOnOpen("it has been used but its identity file is missing")
	}
	return nil
}

// create initializes a directory that has no identity file, the file that marks it as a store. It
// overwrites the remains of an interrupted creation. If it finds commits, it reports corruption
// instead: the identity file is synced before the first commit, so it must have been lost.
func (s *Store) create() error {
	hasCommits, err := s.hasCommits()
	if err != nil {
		return s.wrapOpenError(err)
	}
	if hasCommits {
		return s.corruptOnOpen("it contains claims but its identity file is missing")
	}
	if err := s.wal.initialize(); err != nil {
		return fmt.Errorf("open store: %w", err)
	}
	return s.writeIdentity()
}

// hasCommits reports whether the store has any commits. An unreadable log is not an error, because
// an interrupted creation can leave the log half written.
func (s *Store) hasCommits() (bool, error) {
	m, err := s.readMeta()
	if err != nil || m.seq > 0 {
		return true, err
	}
	hasCommits := false
	err = replay(s.cfg.FS, s.cfg.Dir, m.segment, m.seq, func(uint64, meta, []byte) error {
		hasCommits = true
		return nil
	})
	if errors.Is(err, errCorruptLog) {
		err = nil
	}
	return hasCommits, err
}

// start recovers the commits in the log, and starts the goroutines that sync the log and flush
// memtables. It closes the engine if it fails.
func (s *Store) start() error {
	last, records, err := s.recover()
	if err != nil {
		return errors.Join(s.wrapOpenError(err), s.db.Close())
	}
	s.disk.freeClaimsMin, s.disk.freeBodiesMin = s.cfg.FreeClaimsMin, s.cfg.FreeBodiesMin
	s.disk.free.Store(s.freeBytes())
	s.resumeClock(last.hwm)
	s.mu.last = last
	s.mu.floor = last.ceil // new fencing tokens must exceed all that were issued before
	s.filter.init(s.cfg, last.seq == 0)
	s.loadFilter(records)
	s.mu.leases.init(last.seq == 0)
	s.syncer.start(s)
	go s.runFlusher()
	if err := s.heartbeat(context.Background()); err != nil {
		return errors.Join(err, s.stop())
	}
	if s.stamper.active {
		if err := s.stampNow(); err != nil {
			return errors.Join(s.wrapOpenError(err), s.stop())
		}
	}
	return nil
}

// wrapOpenError distinguishes corruption from errors that may be transient, such as a full disk.
func (s *Store) wrapOpenError(err error) error {
	if errors.Is(err, storage.ErrDamaged) || errors.Is(err, ErrCopied) {
		return err
	}
	if errors.Is(err, errCorruptLog) || errors.Is(err, errBadKey) || errors.Is(err, errBadRecord) || pebble.IsCorruptionError(err) {
		return s.corruptOnOpen(corruptionCause(err).Error())
	}
	return fmt.Errorf("open store: %s: %w", s.cfg.Dir, err)
}

// openDB opens the engine with Pebble's own log disabled, since it only ingests synced tables.
func (s *Store) openDB(mustExist bool) error {
	cache := pebble.NewCache(s.cfg.CacheBytes)
	defer cache.Unref()
	s.pacer.FS = markerFS{s.cfg.FS}
	opts := &pebble.Options{
		FS: &s.pacer, Cache: cache, ErrorIfNotExists: mustExist, ReadOnly: s.cfg.readOnly,
		FormatMajorVersion: formatVersion, DisableWAL: true,
		MemTableSize: engineMemTableBytes,
		MaxOpenFiles: 4096,
		Logger:       engineLogger{s.cfg.Logger, s.cfg.Fatal},
	}
	shapeLevels(opts)
	for i := range opts.Levels {
		opts.Levels[i].BlockSize = cmp.Or(s.cfg.hooks.tableBlock, opts.Levels[i].BlockSize)
	}
	// IDs and hashes compress poorly, so compress only the last level, where records stay longest.
	opts.ApplyCompressionSettings(compression)
	opts.EventListener = &pebble.EventListener{
		BackgroundError: func(err error) { s.cfg.Logger.Error("engine: background work failed", "cause", err) },
		CompactionEnd:   func(pebble.CompactionInfo) { notify(s.flusher.compacted) },
		// By default Pebble exits on corruption. Instead, fail the read and let Run return the
		// error.
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			_ = s.markCorrupt(fmt.Errorf("%w: %s: %w", storage.ErrDamaged, info.Path, info.Details))
		},
	}
	opts.EnsureDefaults()
	s.pacer.cancelling.Store(true)
	db, err := pebble.Open(s.cfg.FS.PathJoin(s.cfg.Dir, "db"), opts)
	s.pacer.cancelling.Store(false)
	if isSystemError(err) {
		return s.wrapOpenError(err)
	}
	if err != nil {
		return s.corruptOnOpen(err.Error())
	}
	s.db, s.opts = db, opts
	return nil
}

// shapeLevels tunes the engine's LSM levels so that compactions rewrite records less often. With
// random event IDs, each flushed table spans the whole key range, so merging it rewrites the whole
// level below. Rewriting a record once costs about as much CPU time as claiming it.
func shapeLevels(opts *pebble.Options) {
	opts.L0CompactionThreshold = 2 * compactSublevels // Pebble compacts at half this many sublevels
	opts.L0StopWritesThreshold = 2 * sublevelsMax     // high, because the store delays its own flushes at sublevelsMax
	opts.LBaseMaxBytes = 512 << 20
	opts.Experimental.LevelMultiplier = 5
	opts.TargetFileSizes[0] = 4 << 20
	for i := range opts.Levels {
		opts.Levels[i].FilterPolicy = tablePolicy
		opts.Levels[i].BlockSize = 16 << 10 // fewer blocks make compactions cheaper
	}
	opts.Levels[len(opts.Levels)-1].BlockSize = 4 << 10 // small, because each read of this level decompresses a whole block
}

// engineLogger discards the engine's info messages and passes fatal errors to Config.Fatal. The
// process must then exit, because the engine can no longer commit. Retrying is unsafe: the
// operating system may report a failed write only once, so a later sync could falsely succeed.
type engineLogger struct {
	log interface {
		Error(msg string, args ...any)
	}
	fatal func(string)
}

func (l engineLogger) Infof(string, ...any) {}

func (l engineLogger) Errorf(format string, args ...any) {
	l.log.Error("engine: " + fmt.Sprintf(format, args...))
}

func (l engineLogger) Fatalf(format string, args ...any) { l.fatal(fmt.Sprintf(format, args...)) }

func compression() pebble.DBCompressionSettings {
	settings := pebble.DBCompressionNone
	last := len(settings.Levels) - 1
	settings.Levels[last] = pebble.DBCompressionFastest.Levels[last]
	return settings
}
