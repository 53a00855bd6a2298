package storagetest

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Lease implements registry.Registry.
func (m *RegistryModel) Lease(_ context.Context, name, owner string, ttl time.Duration) (registry.Lease, bool, error) {
	if err := registry.CheckLease(name, owner, ttl); err != nil {
		return registry.Lease{}, false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	l, held := m.mu.leases[name].Taken(name, owner, ttl, m.now())
	m.mu.leases[name] = l
	return l, held, nil
}

// SaveCursor implements registry.Registry.
func (m *RegistryModel) SaveCursor(_ context.Context, name string, fence claim.Fence, cursor []byte) (bool, error) {
	if err := registry.CheckCursor(name, cursor); err != nil {
		return false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	l, ok := m.mu.leases[name]
	if !ok || l.Fence != fence {
		return false, nil
	}
	l.Cursor = slices.Clone(cursor)
	m.mu.leases[name] = l
	return true, nil
}

// Unlease implements registry.Registry.
func (m *RegistryModel) Unlease(_ context.Context, name string, fence claim.Fence) error {
	if err := registry.CheckLeaseName(name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if l, ok := m.mu.leases[name]; ok && l.Fence == fence {
		l.Owner, l.Until = "", min(l.Until, m.now())
		m.mu.leases[name] = l
	}
	return nil
}

// Leases implements registry.Registry.
func (m *RegistryModel) Leases(context.Context) (registry.Leases, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := registry.Leases{Now: m.now()}
	for _, name := range slices.Sorted(maps.Keys(m.mu.leases)) {
		out.Leases = append(out.Leases, m.mu.leases[name])
	}
	return out, nil
}

// PutNote implements registry.Registry.
func (m *RegistryModel) PutNote(_ context.Context, name string, doc []byte, ttl time.Duration) error {
	if err := registry.CheckNote(name, doc, ttl); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.notes[name] = registry.Note{Name: name, Doc: append([]byte{}, doc...), Until: m.now().Add(ttl)}
	return nil
}

// RenewNote implements registry.Registry.
func (m *RegistryModel) RenewNote(_ context.Context, name string, ttl time.Duration) (registry.Note, bool, error) {
	if err := registry.CheckNoteTTL(name, ttl); err != nil {
		return registry.Note{}, false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.mu.notes[name]
	if !n.Live(m.now()) {
		return registry.Note{}, false, nil
	}
	n.Until = max(n.Until, m.now().Add(ttl))
	m.mu.notes[name] = n
	return n, true, nil
}

// SwapNote implements registry.Registry.
func (m *RegistryModel) SwapNote(_ context.Context, name string, was, doc []byte, ttl time.Duration) (bool, error) {
	if err := registry.CheckNoteSwap(name, was, doc, ttl); err != nil {
		return false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.mu.notes[name]
	if !n.Live(m.now()) || !bytes.Equal(n.Doc, was) && !bytes.Equal(n.Doc, doc) {
		return false, nil
	}
	m.mu.notes[name] = registry.Note{Name: name, Doc: append([]byte{}, doc...), Until: max(n.Until, m.now().Add(ttl))}
	return true, nil
}

// DropNote implements registry.Registry.
func (m *RegistryModel) DropNote(_ context.Context, name string) error {
	if err := registry.CheckNoteName(name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.mu.notes, name)
	return nil
}

// Notes implements registry.Registry.
func (m *RegistryModel) Notes(_ context.Context, prefix string) (registry.Notes, error) {
	if err := registry.CheckNoteName(prefix); err != nil {
		return registry.Notes{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	out := registry.Notes{Now: m.now()}
	for _, name := range slices.Sorted(maps.Keys(m.mu.notes)) {
		n := m.mu.notes[name]
		if strings.HasPrefix(name, prefix) && n.Live(out.Now) && len(out.Notes) < registry.NotesMax {
			out.Notes = append(out.Notes, n)
		}
	}
	return out, nil
}
