package admin

import (
	"context"
	"errors"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/presence"
)

// requireFeature refuses a change that a running server does not support.
func (a *Admin) requireFeature(ctx context.Context, feature presence.Feature) error {
	err := a.checkFeature(ctx, feature)
	if _, ok := errors.AsType[*presence.UnsupportedError](err); ok {
		return fault.New(warifuv1.Reason_REASON_PRECONDITION, err.Error())
	}
	if err != nil {
		return readFault(err)
	}
	return nil
}

// checkFeature returns a *presence.UnsupportedError if a server that shares the store lacks the feature.
func (a *Admin) checkFeature(ctx context.Context, feature presence.Feature) error {
	if a.cfg.Presence == nil {
		return nil
	}
	return a.cfg.Presence.Require(ctx, feature)
}
