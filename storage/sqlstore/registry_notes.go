package sqlstore

import (
	"context"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// PutNote implements registry.Registry.
func (s registryStore) PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error {
	if err := registry.CheckNote(name, doc, ttl); err != nil {
		return err
	}
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	return s.exec(ctx, s.sweeps, writes, func(t *txn) []query {
		return []query{
			{sql: sqlRegistryNotesSweep, args: clockArgs(t.bounds, int64(registry.NotesSwept))},
			{sql: sqlRegistryNotePut, args: clockArgs(t.bounds, name, append([]byte{}, doc...), ttl)},
		}
	})
}

// RenewNote implements registry.Registry.
func (s registryStore) RenewNote(ctx context.Context, name string, ttl time.Duration) (n registry.Note, live bool, err error) {
	if err := registry.CheckNoteTTL(name, ttl); err != nil {
		return n, false, err
	}
	if err := s.enter(ctx); err != nil {
		return n, false, err
	}
	defer s.leave()
	err = s.exec(ctx, s.sweeps, writes, func(t *txn) []query {
		n, live = registry.Note{}, false
		return []query{{sql: sqlRegistryNoteRenew, args: clockArgs(t.bounds, name, ttl), row: func(r row) (err error) {
			n, live = r.note(), true
			return r.end()
		}}}
	})
	if err != nil {
		return registry.Note{}, false, err
	}
	return n, live, nil
}

// SwapNote implements registry.Registry.
func (s registryStore) SwapNote(ctx context.Context, name string, was, doc []byte, ttl time.Duration) (swapped bool, err error) {
	if err := registry.CheckNoteSwap(name, was, doc, ttl); err != nil {
		return false, err
	}
	if err := s.enter(ctx); err != nil {
		return false, err
	}
	defer s.leave()
	err = s.exec(ctx, s.sweeps, writes, func(t *txn) []query {
		swapped = false
		args := clockArgs(t.bounds, name, append([]byte{}, was...), append([]byte{}, doc...), ttl)
		return []query{{sql: sqlRegistryNoteSwap, args: args, row: func(r row) error {
			swapped = r.text() == name
			return r.end()
		}}}
	})
	return swapped && err == nil, err
}

func (r *row) note() registry.Note {
	return registry.Note{Name: r.text(), Doc: r.bytes(), Until: r.time()}
}

// DropNote implements registry.Registry.
func (s registryStore) DropNote(ctx context.Context, name string) error {
	if err := registry.CheckNoteName(name); err != nil {
		return err
	}
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	return s.exec(ctx, s.sweeps, writes, func(*txn) []query {
		return []query{{sql: sqlRegistryNoteDrop, args: []any{name}}}
	})
}

// Notes implements registry.Registry.
func (s registryStore) Notes(ctx context.Context, prefix string) (out registry.Notes, err error) {
	if err := registry.CheckNoteName(prefix); err != nil {
		return out, err
	}
	if err := s.enter(ctx); err != nil {
		return out, err
	}
	defer s.leave()
	err = s.exec(ctx, s.sweeps, readsUnconfirmed, func(t *txn) []query {
		out = registry.Notes{}
		args := clockArgs(t.bounds, prefix, registry.NotesBehind(prefix), int64(registry.NotesMax))
		return []query{{sql: sqlRegistryNotes, args: args, row: func(r row) error {
			out.Now = t.bounds.Hold(r.time())
			if r.next < len(r.values) && r.values[r.next] == nil {
				return nil // no note matches, and the row carries only the time
			}
			out.Notes = append(out.Notes, r.note())
			return r.end()
		}}}
	})
	if err != nil {
		return registry.Notes{}, err
	}
	return out, nil
}
