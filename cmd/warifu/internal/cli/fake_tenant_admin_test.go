package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

func (f *fakeAPI) PutConsumer(ctx context.Context, m *warifuv1.PutConsumerRequest) (*warifuv1.PutConsumerResponse, error) {
	err := f.lockAndRecord(ctx, "PutConsumer", m)
	defer f.mu.Unlock()
	if err != nil {
		return nil, err
	}
	id := m.GetTenant() + "/" + m.GetName()
	current := f.mu.consumers[id]
	applied, err := f.checkChange(m.GetChange(), current.GetVersion())
	if err != nil || applied {
		return &warifuv1.PutConsumerResponse{Consumer: current}, err
	}
	next := &warifuv1.Consumer{Name: m.GetName(), Policy: m.GetPolicy(), Note: m.GetNote(), Labels: m.GetLabels(), Version: current.GetVersion() + 1}
	if !m.GetChange().GetDryRun() {
		f.mu.consumers[id] = next
	}
	return &warifuv1.PutConsumerResponse{Consumer: next, Consequence: fakeConsequence}, nil
}

func (f *fakeAPI) GetConsumer(ctx context.Context, m *warifuv1.GetConsumerRequest) (*warifuv1.GetConsumerResponse, error) {
	err := f.lockAndRecord(ctx, "GetConsumer", m)
	defer f.mu.Unlock()
	found := f.mu.consumers[m.GetTenant()+"/"+m.GetName()]
	if err == nil && found == nil {
		err = apiError(warifuv1.Reason_REASON_NOT_FOUND)
	}
	return &warifuv1.GetConsumerResponse{Consumer: proto.CloneOf(found)}, err
}

func (f *fakeAPI) ListConsumers(ctx context.Context, m *warifuv1.ListConsumersRequest) (*warifuv1.ListConsumersResponse, error) {
	err := f.lockAndRecord(ctx, "ListConsumers", m)
	hang := f.mu.blockListConsumers
	if hang != nil {
		f.mu.Unlock()
		<-hang
		f.mu.Lock()
	}
	defer f.mu.Unlock()
	var all []*warifuv1.Consumer
	for id, c := range f.mu.consumers {
		if strings.HasPrefix(id, m.GetTenant()+"/"+m.GetPrefix()) {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b *warifuv1.Consumer) int { return strings.Compare(a.GetName(), b.GetName()) })
	rows, next := paginate(all, m.GetPageSize(), m.GetPageToken())
	return &warifuv1.ListConsumersResponse{Consumers: rows, NextPageToken: next}, err
}

func (f *fakeAPI) DeleteConsumer(ctx context.Context, m *warifuv1.DeleteConsumerRequest) (*warifuv1.DeleteConsumerResponse, error) {
	err := f.lockAndRecord(ctx, "DeleteConsumer", m)
	defer f.mu.Unlock()
	if err != nil {
		return nil, err
	}
	id := m.GetTenant() + "/" + m.GetName()
	if _, err := f.checkChange(m.GetChange(), f.mu.consumers[id].GetVersion()); err != nil {
		return nil, err
	}
	if !m.GetChange().GetDryRun() {
		delete(f.mu.consumers, id)
	}
	return &warifuv1.DeleteConsumerResponse{Consequence: fakeConsequence}, nil
}

func (f *fakeAPI) CreateKey(ctx context.Context, m *warifuv1.CreateKeyRequest) (*warifuv1.CreateKeyResponse, error) {
	err := f.lockAndRecord(ctx, "CreateKey", m)
	defer f.mu.Unlock()
	if err != nil || m.GetChange().GetDryRun() {
		return &warifuv1.CreateKeyResponse{Key: &warifuv1.Key{Scopes: m.GetScopes()}}, err
	}
	k := &warifuv1.Key{Id: fmt.Sprintf("key%d", len(f.mu.keys)+1), Scopes: m.GetScopes(), Note: m.GetNote(), ExpiresAt: m.GetExpiresAt(), Version: 1}
	f.mu.keys = append(f.mu.keys, k)
	return &warifuv1.CreateKeyResponse{Key: k, Secret: "wf_live_" + k.GetId() + "_secret_sum"}, nil
}

func (f *fakeAPI) RotateKey(ctx context.Context, m *warifuv1.RotateKeyRequest) (*warifuv1.RotateKeyResponse, error) {
	err := f.lockAndRecord(ctx, "RotateKey", m)
	defer f.mu.Unlock()
	return &warifuv1.RotateKeyResponse{
		Key: &warifuv1.Key{Id: "key9"}, Secret: "wf_live_key9_secret_sum", Old: &warifuv1.Key{Id: m.GetId(), ExpiresAt: timestamppb.New(fakeNow)},
	}, err
}

func (f *fakeAPI) RevokeKey(ctx context.Context, m *warifuv1.RevokeKeyRequest) (*warifuv1.RevokeKeyResponse, error) {
	err := f.lockAndRecord(ctx, "RevokeKey", m)
	defer f.mu.Unlock()
	return &warifuv1.RevokeKeyResponse{Key: &warifuv1.Key{Id: m.GetId(), RevokedAt: timestamppb.New(fakeNow)}}, err
}

func (f *fakeAPI) ListKeys(ctx context.Context, m *warifuv1.ListKeysRequest) (*warifuv1.ListKeysResponse, error) {
	err := f.lockAndRecord(ctx, "ListKeys", m)
	defer f.mu.Unlock()
	rows, next := paginate(f.mu.keys, m.GetPageSize(), m.GetPageToken())
	return &warifuv1.ListKeysResponse{Keys: rows, NextPageToken: next}, err
}

func (*fakeAPI) ListGroupBindings(context.Context, *warifuv1.ListGroupBindingsRequest) (*warifuv1.ListGroupBindingsResponse, error) {
	return &warifuv1.ListGroupBindingsResponse{}, nil
}

func (*fakeAPI) GetWebhook(context.Context, *warifuv1.GetWebhookRequest) (*warifuv1.GetWebhookResponse, error) {
	return &warifuv1.GetWebhookResponse{}, nil
}

func (f *fakeAPI) DryRunChanges(ctx context.Context, m *warifuv1.DryRunChangesRequest) (*warifuv1.DryRunChangesResponse, error) {
	err := f.lockAndRecord(ctx, "DryRunChanges", m)
	defer f.mu.Unlock()
	refused := f.mu.refused
	f.mu.refused = nil
	return &warifuv1.DryRunChangesResponse{Refused: refused}, err
}

func (f *fakeAPI) GetUsage(ctx context.Context, m *warifuv1.GetUsageRequest) (*warifuv1.GetUsageResponse, error) {
	err := f.lockAndRecord(ctx, "GetUsage", m)
	defer f.mu.Unlock()
	return &warifuv1.GetUsageResponse{
		Usage: []*warifuv1.Usage{
			{What: "retained_keys", Used: 42, Limit: 100}, {What: "in_doubt", Used: 1}, {What: "bytes", Used: 3 << 19, Limit: 10 << 30},
		},
		Consumers: []*warifuv1.ConsumerUsage{{Consumer: "inventory", RetainedKeys: 40}, {RetainedKeys: 2}},
	}, err
}

func (f *fakeAPI) ListAudit(ctx context.Context, m *warifuv1.ListAuditRequest) (*warifuv1.ListAuditResponse, error) {
	err := f.lockAndRecord(ctx, "ListAudit", m)
	defer f.mu.Unlock()
	rows, next := paginate(f.mu.entries, m.GetPageSize(), m.GetPageToken())
	return &warifuv1.ListAuditResponse{Entries: rows, NextPageToken: next}, err
}

func (f *fakeAPI) ListFindings(ctx context.Context, m *warifuv1.ListFindingsRequest) (*warifuv1.ListFindingsResponse, error) {
	err := f.lockAndRecord(ctx, "ListFindings", m)
	defer f.mu.Unlock()
	rows, next := paginate(f.mu.findings, m.GetPageSize(), m.GetPageToken())
	return &warifuv1.ListFindingsResponse{Findings: rows, NextPageToken: next}, err
}

func (f *fakeAPI) UpdateFinding(ctx context.Context, m *warifuv1.UpdateFindingRequest) (*warifuv1.UpdateFindingResponse, error) {
	err := f.lockAndRecord(ctx, "UpdateFinding", m)
	defer f.mu.Unlock()
	return &warifuv1.UpdateFindingResponse{Finding: &warifuv1.Finding{Id: m.GetId(), State: m.GetState(), Assignee: m.GetAssignee()}}, err
}

func (f *fakeAPI) RotateDataKey(ctx context.Context, m *warifuv1.RotateDataKeyRequest) (*warifuv1.RotateDataKeyResponse, error) {
	err := f.lockAndRecord(ctx, "RotateDataKey", m)
	defer f.mu.Unlock()
	return &warifuv1.RotateDataKeyResponse{DataKeyId: 12}, err
}

func (f *fakeAPI) ShredResults(ctx context.Context, m *warifuv1.ShredResultsRequest) (*warifuv1.ShredResultsResponse, error) {
	err := f.lockAndRecord(ctx, "ShredResults", m)
	defer f.mu.Unlock()
	return &warifuv1.ShredResultsResponse{Consequence: fakeConsequence}, err
}

func (f *fakeAPI) ListClaims(ctx context.Context, m *warifuv1.ListClaimsRequest) (*warifuv1.ListClaimsResponse, error) {
	err := f.lockAndRecord(ctx, "ListClaims", m)
	defer f.mu.Unlock()
	var all []*warifuv1.ClaimRecord
	for _, c := range f.mu.claims {
		if (m.GetConsumer() == "" || c.GetConsumer() == m.GetConsumer()) && strings.HasPrefix(c.GetEventId(), m.GetEventIdPrefix()) {
			all = append(all, c)
		}
	}
	rows, next := paginate(all, m.GetPageSize(), m.GetPageToken())
	return &warifuv1.ListClaimsResponse{Claims: rows, NextPageToken: next}, err
}

func (f *fakeAPI) ResolveClaim(ctx context.Context, m *warifuv1.ResolveClaimRequest) (*warifuv1.ResolveClaimResponse, error) {
	err := f.lockAndRecord(ctx, "ResolveClaim", m)
	defer f.mu.Unlock()
	return &warifuv1.ResolveClaimResponse{Record: &warifuv1.ClaimRecord{
		Consumer: m.GetConsumer(), EventId: m.GetEventId(), State: warifuv1.State_STATE_COMPLETED, Fence: m.GetExpectedFence(),
	}}, err
}

func (f *fakeAPI) ForgetClaim(ctx context.Context, m *warifuv1.ForgetClaimRequest) (*warifuv1.ForgetClaimResponse, error) {
	err := f.lockAndRecord(ctx, "ForgetClaim", m)
	defer f.mu.Unlock()
	return &warifuv1.ForgetClaimResponse{Record: &warifuv1.ClaimRecord{EventId: m.GetEventId(), State: warifuv1.State_STATE_FORGOTTEN}}, err
}

// ResolveClaims returns the page of bulkPages that a dry run's token selects. The fencing token of
// each claim in it is the page's index, by which a change finds its counts.
func (f *fakeAPI) ResolveClaims(ctx context.Context, m *warifuv1.ResolveClaimsRequest) (*warifuv1.ResolveClaimsResponse, error) {
	err := f.lockAndRecord(ctx, "ResolveClaims", m)
	defer f.mu.Unlock()
	if err != nil {
		return nil, err
	}
	if !m.GetDryRun() {
		return f.mu.bulkPages[m.GetClaims()[0].GetFence()], nil
	}
	n, _ := strconv.Atoi(m.GetPageToken())
	if n >= len(f.mu.bulkPages) {
		return &warifuv1.ResolveClaimsResponse{}, nil
	}
	page := proto.CloneOf(f.mu.bulkPages[n])
	page.Changed, page.MovedOn = 0, 0
	if page.GetMatched() > 0 {
		page.Claims = []*warifuv1.ClaimVersion{{Fence: int64(n)}}
	}
	if n+1 < len(f.mu.bulkPages) {
		page.NextPageToken = strconv.Itoa(n + 1)
	}
	return page, nil
}
