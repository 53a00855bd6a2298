package admin

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
)

const (
	// plannedChangesMax allows for replacing all consumers, keys and groups of one tenant.
	plannedChangesMax = 25_000
	refusedChangesMax = 100
)

type dryRunService struct {
	*Admin
	methods interceptor.Methods
}

// DryRunChanges passes each change to its real handler, on a draft of the registry. It therefore has
// no rules of its own.
func (s *dryRunService) DryRunChanges(ctx context.Context, m *warifuv1.DryRunChangesRequest) (*warifuv1.DryRunChangesResponse, error) {
	if len(m.GetChanges()) > plannedChangesMax {
		return nil, fault.Invalid("changes", fmt.Sprintf("at most %d changes", plannedChangesMax))
	}
	if validateChange(&warifuv1.Change{Reason: m.GetReason()}, false) != nil {
		return nil, fault.Invalid("reason", limitReason)
	}
	draft, err := s.onDraft(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	call := interceptor.CallFrom(ctx)
	res := &warifuv1.DryRunChangesResponse{}
	for i, planned := range m.GetChanges() {
		err := s.try(ctx, draft.handlerOf(planned), m.GetReason())
		if err == nil {
			continue
		}
		refusal := fault.Of(err)
		if refusal.RetryAfter() > 0 || refusal.Code() == connect.CodeInternal {
			return nil, err // the server failed, which says nothing about the change
		}
		res.Refused = append(res.Refused, &warifuv1.RefusedChange{Index: uint32(i), Error: refusal.Item(call.RequestID)})
		if len(res.GetRefused()) == refusedChangesMax {
			break
		}
	}
	return res, nil
}

// try authorizes a change as its own method would, and applies it to the draft.
func (s *dryRunService) try(ctx context.Context, h *boundHandler, reason string) error {
	if h == nil {
		return fault.Invalid("request", "a change that this server knows")
	}
	if err := interceptor.CallFrom(ctx).Authorize(s.methods[h.procedure]); err != nil {
		return err
	}
	options := &warifuv1.Change{Reason: reason, ExpectedVersion: h.request.GetChange().GetExpectedVersion()}
	request := h.request.ProtoReflect()
	request.Set(request.Descriptor().Fields().ByName("change"), protoreflect.ValueOfMessage(options.ProtoReflect()))
	return h.run(ctx)
}

// boundHandler is an RPC handler with its request.
type boundHandler struct {
	procedure string
	request   changeRequest
	run       func(context.Context) error
}

func bind[Q changeRequest, A proto.Message](procedure string, handler func(context.Context, Q) (A, error), request Q) *boundHandler {
	return &boundHandler{procedure, request, func(ctx context.Context) error {
		_, err := handler(ctx, request)
		return err
	}}
}

// handlerOf returns nil if the change is empty, or of a kind that a later release added.
func (a *Admin) handlerOf(planned *warifuv1.PlannedChange) *boundHandler {
	platform, tenants, aliases := &platformService{a}, &tenantService{a}, &aliasService{a}
	groups, webhooks := &groupService{a}, &webhookService{Admin: a}
	switch r := planned.GetRequest().(type) {
	case *warifuv1.PlannedChange_CreateTenant:
		return bind(warifuv1connect.PlatformAdminServiceCreateTenantProcedure, platform.CreateTenant, r.CreateTenant)
	case *warifuv1.PlannedChange_UpdateTenant:
		return bind(warifuv1connect.PlatformAdminServiceUpdateTenantProcedure, platform.UpdateTenant, r.UpdateTenant)
	case *warifuv1.PlannedChange_PutConsumer:
		return bind(warifuv1connect.TenantAdminServicePutConsumerProcedure, tenants.PutConsumer, r.PutConsumer)
	case *warifuv1.PlannedChange_DeleteConsumer:
		return bind(warifuv1connect.TenantAdminServiceDeleteConsumerProcedure, tenants.DeleteConsumer, r.DeleteConsumer)
	case *warifuv1.PlannedChange_AddAlias:
		return bind(warifuv1connect.AliasServiceAddAliasProcedure, aliases.AddAlias, r.AddAlias)
	case *warifuv1.PlannedChange_RemoveAlias:
		return bind(warifuv1connect.AliasServiceRemoveAliasProcedure, aliases.RemoveAlias, r.RemoveAlias)
	case *warifuv1.PlannedChange_PutGroupBinding:
		return bind(warifuv1connect.GroupServicePutGroupBindingProcedure, groups.PutGroupBinding, r.PutGroupBinding)
	case *warifuv1.PlannedChange_DeleteGroupBinding:
		return bind(warifuv1connect.GroupServiceDeleteGroupBindingProcedure, groups.DeleteGroupBinding, r.DeleteGroupBinding)
	case *warifuv1.PlannedChange_PutWebhook:
		return bind(warifuv1connect.WebhookServicePutWebhookProcedure, webhooks.PutWebhook, r.PutWebhook)
	case *warifuv1.PlannedChange_DeleteWebhook:
		return bind(warifuv1connect.WebhookServiceDeleteWebhookProcedure, webhooks.DeleteWebhook, r.DeleteWebhook)
	case *warifuv1.PlannedChange_CreateKey:
		return bind(warifuv1connect.TenantAdminServiceCreateKeyProcedure, tenants.CreateKey, r.CreateKey)
	case *warifuv1.PlannedChange_RevokeKey:
		return bind(warifuv1connect.TenantAdminServiceRevokeKeyProcedure, tenants.RevokeKey, r.RevokeKey)
	}
	return nil
}
