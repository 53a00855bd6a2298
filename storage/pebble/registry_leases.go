package pebble

import (
	"context"
	"time"

	"github.com/warifu/warifu/storage/claim"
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

// changeLease lets the callback edit a lease, and durably stores the edit if it returns true.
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
