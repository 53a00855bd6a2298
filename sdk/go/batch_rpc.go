package warifu

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/internal/liveness"
)

func (c *Client) sendClaims(ctx context.Context, batch []*call[claimItem, *warifuv1.BatchClaimResult]) ([]*warifuv1.BatchClaimResult, error) {
	items := make([]*warifuv1.ClaimRequest, len(batch))
	for i, call := range batch {
		items[i] = &call.item.request
	}
	reply, err := c.rpc.BatchClaim(withReplyBuffers(ctx, claimBuffers(batch)), &warifuv1.BatchClaimRequest{Items: items})
	return reply.GetResults(), err
}

func (c *Client) sendCompletes(ctx context.Context, batch []*call[completeItem, *warifuv1.BatchCompleteResult]) ([]*warifuv1.BatchCompleteResult, error) {
	items := make([]*warifuv1.CompleteRequest, len(batch))
	for i, call := range batch {
		items[i] = &call.item.request
	}
	reply, err := c.rpc.BatchComplete(withReplyBuffers(ctx, completeBuffers(batch)), &warifuv1.BatchCompleteRequest{Items: items})
	return reply.GetResults(), err
}

func (c *Client) sendExtends(ctx context.Context, batch []*call[extendItem, *warifuv1.ExtendResult]) ([]*warifuv1.ExtendResult, error) {
	items := make([]*warifuv1.ExtendItem, len(batch))
	for i, call := range batch {
		items[i] = &call.item.request
	}
	reply, err := c.rpc.Extend(liveness.WithUrgency(ctx), &warifuv1.ExtendRequest{Items: items})
	if err == nil && reply.GetProtocolVersion() != protocolVersion {
		return nil, errProtocol
	}
	return reply.GetResults(), err
}

func replyError[R interface{ GetError() *warifuv1.ItemError }](op string) func(R) *Error {
	return func(r R) *Error {
		if item := r.GetError(); item != nil {
			return fromItemError(op, item)
		}
		return nil
	}
}
