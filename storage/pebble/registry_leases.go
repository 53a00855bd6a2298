package pebble

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
	"github.com/warifu/warifu/storage/registry"
)

// Lease implements registry.Registry.
func (s registryStore) Lease(ctx context.Context, name, owner string, ttl time.Duration) (registry.Lease, bool, error) {
	if err := registry.CheckLease(name, owner, ttl); err != nil {
		return registry.Lease{}, false, err
	}
	held := false
	l, err := s.changeLease(ctx, name, func(l *registry.Lease, now claim.Time) bool {
		*l, held = l.Taken(name, owner, ttl, now)
		return held
	})
	if err != nil {
		return registry.Lease{}, false, err
	}
	return l, held, nil
}

// SaveCursor implements registry.Registry.
func (s registryStore) SaveCursor(ctx context.Context, name string, fence claim.Fence, cursor []byte) (saved bool, err error) {
	if err := registry.CheckCursor(name, cursor); err != nil {
		return false, err
	}
	_, err = s.changeLease(ctx, name, func(l *registry.Lease, _ claim.Time) bool {
		if saved = l.Name != "" && l.Fence == fence; saved {
			l.Cursor = cursor
		}
		return saved
	})
	return saved && err == nil, err
}

// Unlease implements registry.Registry.
func (s registryStore) Unlease(ctx context.Context, name string, fence claim.Fence) error {
	if err := registry.CheckLeaseName(name); err != nil {
		return err
	}
	_, err := s.changeLease(ctx, name, func(l *registry.Lease, now claim.Time) bool {
		if l.Name == "" || l.Fence != fence {
			return false
		}
		l.Owner, l.Until = "", min(l.Until, now)
		return true
	})
	return err
}

// changeLease calls change on the named lease, and durably stores the result if it returns true.
func (s registryStore) changeLease(ctx context.Context, name string, change func(*registry.Lease, claim.Time) bool) (registry.Lease, error) {
	l, wait, err := s.commitLease(ctx, name, change)
	if err == nil {
		err = wait()
	}
	return l, err
}

func (s registryStore) commitLease(ctx context.Context, name string, change func(*registry.Lease, claim.Time) bool) (l registry.Lease, wait func() error, err error) {
	end, err := s.begin(ctx)
	if err != nil {
		return l, nil, err
	}
	defer end()
	key := namedKey(tagLease, name)
	payload, err := s.read(key)
	if err != nil {
		return l, nil, err
	}
	if payload != nil {
		if l, err = readLease(key, payload); err != nil {
			return l, nil, s.wrapError("read a lease", err)
		}
	}
	now, _ := s.clock.now()
	if !change(&l, now) {
		return l, func() error { return s.waitDurable(ctx, s.latestCommit(nil)) }, nil
	}
	wait, err = s.write(ctx, func(b *builder) { b.set(key, leasePayload(&l)) })
	return l, wait, err
}

// Leases implements registry.Registry.
func (s registryStore) Leases(ctx context.Context) (out registry.Leases, err error) {
	end, err := s.begin(ctx)
	if err != nil {
		return out, err
	}
	defer end()
	out.Now, _ = s.clock.now()
	prefix := registryKey(tagLease, 0)
	err = s.each(ctx, prefix, successor(prefix), func(key, payload []byte) (bool, error) {
		l, err := readLease(key, payload)
		out.Leases = append(out.Leases, l)
		return len(out.Leases) < registry.LeasesMax, err
	})
	if err == nil {
		err = s.waitDurable(ctx, s.latestCommit(nil))
	}
	if err != nil {
		return registry.Leases{}, err
	}
	return out, nil
}

// Seen implements registry.Registry.
func (s registryStore) Seen(ctx context.Context, used map[string]claim.Time) error {
	if err := registry.CheckSeen(len(used)); err != nil {
		return err
	}
	wait, err := s.commitKeyUses(ctx, used)
	if err != nil || wait == nil {
		return err
	}
	return wait()
}

func (s registryStore) commitKeyUses(ctx context.Context, used map[string]claim.Time) (wait func() error, err error) {
	end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	now, _ := s.clock.now()
	updates := map[string]claim.Time{}
	for id, at := range used {
		row, ok, err := s.row(registry.Ref{Kind: registry.KindKey, Name: id})
		if err != nil {
			return nil, err
		}
		if !ok || row.Deleted {
			continue
		}
		old, recorded, err := s.lastUsed(id)
		if err != nil {
			return nil, err
		}
		if at = min(at, now); !recorded || at >= old.Add(registry.SeenGrain) {
			updates[id] = at
		}
	}
	if len(updates) == 0 {
		return nil, nil //nolint:nilnil // nothing was written, and there is nothing to wait for
	}
	return s.write(ctx, func(b *builder) {
		for id, at := range updates {
			b.set(namedKey(tagKeyUsed, id), binary.AppendVarint(nil, int64(at)))
		}
	})
}

func (s registryStore) lastUsed(id string) (at claim.Time, recorded bool, err error) {
	key := namedKey(tagKeyUsed, id)
	payload, err := s.read(key)
	if payload == nil || err != nil {
		return 0, false, err
	}
	r := codec.NewReader(payload)
	if at = claim.Time(r.Varint()); !r.Done() {
		return 0, false, s.wrapError("read the registry", badRegistryValue(key))
	}
	return at, true, nil
}

// Used implements registry.Registry.
func (s registryStore) Used(ctx context.Context, keys []string) (map[string]claim.Time, error) {
	if err := registry.CheckSeen(len(keys)); err != nil {
		return nil, err
	}
	end, err := s.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	out := map[string]claim.Time{}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		at, recorded, err := s.lastUsed(id)
		if err != nil {
			return nil, err
		}
		if recorded {
			out[id] = at
		}
	}
	return out, s.waitDurable(ctx, s.latestCommit(nil))
}
