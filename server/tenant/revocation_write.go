package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage/registry"
)

// A database failover or restore can lose the revocation of an API key, which would make the key
// valid again. Each server remembers the revocations that it has seen. It writes lost ones back to
// the registry, so that other servers, and restarted ones, enforce them too.

// writeBackDelay is the minimum interval between write-backs.
const writeBackDelay = 2 * time.Second

// writeBackLoop calls writeBack whenever a Load shows that it is due. It has its own
// goroutine, so that a slow write does not delay this server's reloads of the registry.
func (s *Syncer) writeBackLoop(ctx context.Context) {
	warned := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.writeBackDue:
		}
		err := s.writeBack(ctx)
		// A conflict usually means that another server wrote the same revocation.
		failed := err != nil && ctx.Err() == nil && !errors.Is(err, registry.ErrConflict)
		if failed && !warned {
			s.cfg.Logger.WarnContext(ctx, "cannot write lost key revocations or aliases back to the registry; this server enforces them and retries",
				slog.String("cause", err.Error()))
		}
		warned = failed
		if backoff.Sleep(ctx, writeBackDelay) != nil {
			return
		}
	}
}

// writeBack stores every remembered revocation, expiry or alias that the registry lacks. It is safe
// to run concurrently with other servers and administrators, because each write checks the row's version.
func (s *Syncer) writeBack(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, LoadTimeoutMax)
	defer cancel()
	stored, err := s.cfg.Registry.Load(ctx, 0)
	if err != nil {
		return fmt.Errorf("load keys: %w", err)
	}
	var failed error
	for _, row := range s.revocations.lostAliases(&stored) {
		if err := s.writeBackAlias(ctx, row); err != nil {
			failed = fmt.Errorf("write alias %s: %w", row.Name, err)
		}
	}
	for _, key := range stored.Keys {
		if !s.revocations.end(key.ID).apply(&key) {
			continue
		}
		if _, err := s.cfg.Registry.Apply(ctx, writeBackChange(&key)); err != nil {
			failed = fmt.Errorf("write key %s: %w", key.ID, err)
			continue
		}
		s.cfg.Logger.WarnContext(ctx, "wrote a lost key revocation or expiry back to the registry", slog.String("key_id", key.ID))
	}
	for i := range stored.Tenants {
		if c, needed := s.revocations.unbindChange(stored.Tenants[i]); needed {
			if _, err := s.cfg.Registry.Apply(ctx, c); err != nil {
				failed = fmt.Errorf("write the group bindings of tenant %d: %w", stored.Tenants[i].ID, err)
			}
		}
	}
	return cmp.Or(s.raiseRestoreFinding(ctx), failed)
}

func writeBackChange(key *registry.Key) registry.Change {
	entry := registry.AuditEntry{
		Tenant: key.Tenant, Actor: "warifu", Action: "key.revoke", Target: key.ID,
		Reason: "a failover or restore lost this key's revocation or its tenant's deletion",
	}
	if key.Revoked == 0 {
		entry.Action, entry.Reason = "key.expire", "a failover or restore lost the expiry set by this key's rotation"
	}
	return registry.Change{ID: registry.NewID(), Keys: []registry.Write[registry.Key]{registry.Put(*key)}, Audit: []registry.AuditEntry{entry}}
}
