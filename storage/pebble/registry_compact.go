package pebble

import (
	"context"

	"github.com/warifu/warifu/storage/registry"
)

// CompactTenants drops the earlier versions of the tenants' rows from the engine's files, and so
// from later backups. A version that was written since Open can remain in the write-ahead log.
func (s *Store) CompactTenants(ctx context.Context) error {
	if err := s.enter(ctx, 0); err != nil {
		return err
	}
	defer s.closeMu.RUnlock()
	if err := s.flushNow(ctx); err != nil {
		return err
	}
	rows := rowKey(registry.Ref{Kind: registry.KindTenant})
	return s.wrapError("compact the registry", s.db.Compact(ctx, rows, successor(rows), false))
}
