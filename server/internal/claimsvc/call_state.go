package claimsvc

import (
	"context"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

type callState struct {
	wire.Validator
	// seen holds the keys for which an earlier read in this call found a record.
	seen map[claim.Key]bool
}

type consumerRequest interface{ GetConsumer() string }

func newCallState[M consumerRequest](ctx context.Context, s *Service, call *interceptor.Call, items ...M) *callState {
	unconfirmed := confirmConsumers(ctx, s, call, items...)
	return &callState{Validator: wire.Validator{
		Tenant: call.Principal.Tenant, Principal: call.Principal, Now: claim.FromTime(call.Began), StoreTime: s.cfg.StoreTime,
		Unconfirmed: unconfirmed,
	}}
}

// confirmConsumers updates the call's tenant if an item names a consumer that it does not declare,
// because another server may just have added the name. It returns the names that it could not
// confirm. See tenant.Syncer.Confirm.
func confirmConsumers[M consumerRequest](ctx context.Context, s *Service, call *interceptor.Call, items ...M) (unconfirmed map[string]bool) {
	if s.cfg.Syncer == nil || !call.Principal.Stored {
		return nil
	}
	previous := ""
	for _, m := range items {
		name, t := m.GetConsumer(), call.Principal.Tenant
		if name == previous {
			continue
		}
		previous = name
		if _, declared, _ := t.Consumer(name); declared || !tenant.ValidConsumer(name) {
			continue
		}
		// After one failure, do not wait again for each name of a batch.
		if !s.cfg.Syncer.Confirm(ctx, t.ID, name) {
			if unconfirmed == nil {
				unconfirmed, ctx = map[string]bool{}, canceled(ctx)
			}
			unconfirmed[name] = true
		} else if current, ok := s.cfg.Directory.Table().TenantByID(t.ID); ok && current != t {
			updated := *call.Principal
			updated.Tenant = current
			call.Principal = &updated
		}
	}
	return unconfirmed
}

func canceled(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}
