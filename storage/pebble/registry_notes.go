package pebble

import (
	"bytes"
	"context"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A note is a small named document in the registry that expires after a TTL.

// PutNote implements registry.Registry.
func (s registryStore) PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error {
	if err := registry.CheckNote(name, doc, ttl); err != nil {
		return err
	}
	wait, err := s.commitNote(ctx, name, doc, ttl)
	if err != nil {
		return err
	}
	return wait()
}

func (s registryStore) commitNote(ctx context.Context, name string, doc []byte, ttl time.Duration) (wait func() error, err error) {
	end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	expired, err := s.expiredNotes(ctx)
	if err != nil {
		return nil, err
	}
	n := registry.Note{Name: name, Doc: doc, Until: s.clock.read().Latest().Add(ttl)}
	return s.write(ctx, func(b *builder) {
		for _, key := range expired {
			b.delete(key)
		}
		b.set(namedKey(tagNote, name), notePayload(&n))
	})
}

// expiredNotes returns the keys of some expired notes. Notes have no expiry index, so each call
// scans a few, continuing from the previous call and wrapping around at the end.
func (s registryStore) expiredNotes(ctx context.Context) (keys [][]byte, err error) {
	now, _ := s.clock.now()
	from, seen := s.noteSweepCursor, 0
	s.noteSweepCursor = nil
	err = s.eachNoteFrom(ctx, from, "", func(key []byte, n *registry.Note) bool {
		if !n.Live(now) {
			keys = append(keys, bytes.Clone(key))
		}
		if seen++; seen < registry.NotesSwept {
			return true
		}
		s.noteSweepCursor = append(bytes.Clone(key), 0)
		return false
	})
	return keys, err
}

func (s registryStore) eachNote(ctx context.Context, prefix string, visit func(key []byte, n *registry.Note) bool) error {
	return s.eachNoteFrom(ctx, nil, prefix, visit)
}

// eachNoteFrom visits the notes whose names have the prefix, until the callback returns false. It
// starts at the given key, or at the first such note if that key is nil.
func (s registryStore) eachNoteFrom(ctx context.Context, from []byte, prefix string, visit func(key []byte, n *registry.Note) bool) error {
	lower := namedKey(tagNote, prefix)
	upper := successor(lower)
	if from != nil {
		lower = from
	}
	return s.each(ctx, lower, upper, func(key, payload []byte) (bool, error) {
		n, err := readNote(key, payload)
		return err == nil && visit(key, &n), err
	})
}

// RenewNote implements registry.Registry.
func (s registryStore) RenewNote(ctx context.Context, name string, ttl time.Duration) (registry.Note, bool, error) {
	if err := registry.CheckNoteTTL(name, ttl); err != nil {
		return registry.Note{}, false, err
	}
	return s.changeNote(ctx, name, func(n *registry.Note, now claim.Time) bool {
		n.Until = max(n.Until, now.Add(ttl))
		return true
	})
}

// SwapNote implements registry.Registry.
func (s registryStore) SwapNote(ctx context.Context, name string, was, doc []byte, ttl time.Duration) (bool, error) {
	if err := registry.CheckNoteSwap(name, was, doc, ttl); err != nil {
		return false, err
	}
	_, swapped, err := s.changeNote(ctx, name, func(n *registry.Note, now claim.Time) bool {
		if !bytes.Equal(n.Doc, was) && !bytes.Equal(n.Doc, doc) {
			return false
		}
		n.Doc, n.Until = doc, max(n.Until, now.Add(ttl))
		return true
	})
	return swapped, err
}

// changeNote lets the callback edit an unexpired note. If the callback returns true, the edit is
// stored durably.
func (s registryStore) changeNote(ctx context.Context, name string, change func(*registry.Note, claim.Time) bool) (registry.Note, bool, error) {
	n, changed, wait, err := s.commitNoteChange(ctx, name, change)
	if err == nil {
		err = wait()
	}
	if err != nil || !changed {
		return registry.Note{}, false, err
	}
	return n, true, nil
}

func (s registryStore) commitNoteChange(ctx context.Context, name string, change func(*registry.Note, claim.Time) bool) (n registry.Note, changed bool, wait func() error, err error) {
	end, err := s.begin(ctx)
	if err != nil {
		return n, false, nil, err
	}
	defer end()
	key := namedKey(tagNote, name)
	payload, err := s.read(key)
	if err != nil {
		return n, false, nil, err
	}
	if payload != nil {
		if n, err = readNote(key, payload); err != nil {
			return n, false, nil, s.wrapError("read a note", err)
		}
	}
	at := s.clock.read()
	if !n.Live(at.Now) || !change(&n, at.Latest()) {
		return n, false, func() error { return s.waitDurable(ctx, s.latestCommit(nil)) }, nil
	}
	wait, err = s.write(ctx, func(b *builder) { b.set(key, notePayload(&n)) })
	return n, true, wait, err
}

// DropNote implements registry.Registry.
func (s registryStore) DropNote(ctx context.Context, name string) error {
	if err := registry.CheckNoteName(name); err != nil {
		return err
	}
	wait, err := s.commitNoteDeletion(ctx, namedKey(tagNote, name))
	if err != nil {
		return err
	}
	return wait()
}

func (s registryStore) commitNoteDeletion(ctx context.Context, key []byte) (wait func() error, err error) {
	end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	return s.write(ctx, func(b *builder) { b.delete(key) })
}

// Notes implements registry.Registry.
func (s registryStore) Notes(ctx context.Context, prefix string) (out registry.Notes, err error) {
	if err := registry.CheckNoteName(prefix); err != nil {
		return out, err
	}
	end, err := s.begin(ctx)
	if err != nil {
		return out, err
	}
	defer end()
	out.Now, _ = s.clock.now()
	err = s.eachNote(ctx, prefix, func(_ []byte, n *registry.Note) bool {
		if n.Live(out.Now) {
			out.Notes = append(out.Notes, *n)
		}
		return len(out.Notes) < registry.NotesMax
	})
	if err == nil {
		err = s.waitDurable(ctx, s.latestCommit(nil))
	}
	if err != nil {
		return registry.Notes{}, err
	}
	return out, nil
}
