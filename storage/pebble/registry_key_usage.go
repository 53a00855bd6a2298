package pebble

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
	"github.com/warifu/warifu/storage/registry"
)

// Seen records when API keys were last used. It implements registry.Registry.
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
		return nil, nil // nothing was written, and there is nothing to wait for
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

// Used returns when API keys were last used. It implements registry.Registry.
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
