package admincmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"uuid"

	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/internal/settingrisk"
	"github.com/warifu/warifu/storage/registry"
)

// step is one API call that `warifu apply` makes so that the server matches a YAML file of tenants,
// consumers and API keys. The exported fields form the command's JSON output.
type step struct {
	Action   string        `json:"action"`
	Tenant   string        `json:"tenant,omitempty"`
	Consumer string        `json:"consumer,omitempty"`
	Key      string        `json:"key,omitempty"` // the API key's name
	Group    string        `json:"group,omitempty"`
	KeyID    string        `json:"keyId,omitempty"`
	Webhook  bool          `json:"webhook,omitempty"`
	File     string        `json:"file,omitempty"` // path of a new key's secret
	Fields   []fieldChange `json:"fields,omitempty"`
	Done     bool          `json:"done"`

	changeID string
	version  int64
	warnings []string      // reasons to ask for confirmation
	request  proto.Message // without its Change
	send     func(context.Context, *warifuv1.Change) (*warifuv1.Consequence, error)
}

type fieldChange struct {
	Field  string `json:"field"`
	Before string `json:"before"`
	After  string `json:"after"`
}

const (
	stepCreate = "create"
	stepUpdate = "update"
	stepDelete = "delete"
)

func (s *step) name() string {
	prefix := ""
	if s.Tenant != "" {
		prefix = output.Plain(s.Tenant) + "/"
	}
	switch {
	case s.Consumer != "":
		return "consumer " + prefix + output.Plain(s.Consumer)
	case s.Group != "":
		return "group " + prefix + output.Plain(s.Group)
	case s.Webhook:
		return strings.TrimSpace("webhook " + output.Plain(s.Tenant))
	case s.KeyID != "":
		return fmt.Sprintf("key %s%s (%s)", prefix, output.OrDash(output.Plain(s.Key)), output.Plain(s.KeyID))
	case s.Key != "":
		return "key " + prefix + output.Plain(s.Key)
	}
	return "tenant " + output.Plain(s.Tenant)
}

func (s *step) show(w io.Writer) {
	mark := map[string]string{stepCreate: "+", stepUpdate: "~", stepDelete: "-"}[s.Action]
	output.Row(w, mark+" "+s.name())
	for _, f := range s.Fields {
		output.Row(w, fmt.Sprintf("    %s: %s -> %s", f.Field, output.Plain(f.Before), output.Plain(f.After)))
	}
	for _, text := range s.warnings {
		output.Row(w, "    ! "+text)
	}
}

// compareTenant returns the step that creates or updates a tenant, or nil if it is up to date.
func (a *applier) compareTenant(ctx context.Context, t *declaredTenant) (s *step, exists bool, err error) {
	next := &warifuv1.Tenant{Name: t.Name, StrictConsumers: t.Strict, Note: t.Note, Quotas: t.Quotas.message()}
	stored, err := a.storedTenant(ctx, t.Name)
	if err != nil {
		return nil, false, err
	}
	s = &step{Tenant: t.Name, changeID: uuid.New().String()}
	if stored == nil {
		s.Action = stepCreate
		setRequest(a, s, a.platformAPI.CreateTenant, &warifuv1.CreateTenantRequest{
			Name: next.GetName(), StrictConsumers: next.GetStrictConsumers(), Quotas: next.GetQuotas(), Note: next.GetNote(),
		})
		return s, false, nil
	}
	if s.Fields = tenantDifference(stored, next); len(s.Fields) == 0 {
		return nil, true, nil
	}
	s.Action, s.version = stepUpdate, stored.GetVersion()
	s.warnings = settingrisk.Tenant(stored, next)
	setRequest(a, s, a.platformAPI.UpdateTenant, &warifuv1.UpdateTenantRequest{
		Name: next.GetName(), StrictConsumers: next.GetStrictConsumers(), Quotas: next.GetQuotas(), Note: next.GetNote(),
	})
	return s, true, nil
}

// storedTenant fetches a tenant. It returns nil if the tenant is missing or deleted.
func (a *applier) storedTenant(ctx context.Context, name string) (*warifuv1.Tenant, error) {
	found, err := client.Call(ctx, &a.client, a.platformAPI.GetTenant, &warifuv1.GetTenantRequest{Name: name})
	switch {
	case err != nil && exit.CodeOf(err) == exit.NotFound:
		return nil, nil
	case err != nil:
		return nil, err
	case found.GetTenant().GetState() == warifuv1.TenantState_TENANT_STATE_DELETED:
		return nil, nil
	case found.GetTenant().GetState() == warifuv1.TenantState_TENANT_STATE_DELETING:
		return nil, exit.With(exit.Precondition,
			fmt.Errorf("tenant %s is being deleted; its name can be reused after its records are purged", output.Plain(name)))
	}
	return found.GetTenant(), nil
}

func tenantDifference(stored, next *warifuv1.Tenant) []fieldChange {
	var out []fieldChange
	out = appendIfChanged(out, "strict", output.YesNo(stored.GetStrictConsumers()), output.YesNo(next.GetStrictConsumers()))
	was := quotaFields(cloneQuotas(stored))
	for i, q := range quotaFields(cloneQuotas(next)) {
		out = appendIfChanged(out, q.name, formatQuota(*was[i].value), formatQuota(*q.value))
	}
	return appendIfChanged(out, "note", stored.GetNote(), next.GetNote())
}

func appendIfChanged(all []fieldChange, field, before, after string) []fieldChange {
	if before == after {
		return all
	}
	return append(all, fieldChange{field, before, after})
}

func (a *applier) compareConsumers(ctx context.Context, tenant string, exists bool, wanted []declaredConsumer, prune bool) ([]*step, error) {
	stored := map[string]*warifuv1.Consumer{}
	if exists {
		found, err := allConsumers(ctx, &a.client, a.tenantAPI, tenant)
		if err != nil {
			return nil, err
		}
		for _, c := range found {
			stored[c.GetName()] = c
		}
	}
	var steps []*step
	for i := range wanted {
		s, err := a.compareConsumer(ctx, tenant, exists, stored[wanted[i].Name], &wanted[i])
		if err != nil {
			return nil, err
		}
		if s != nil {
			steps = append(steps, s)
		}
		steps = append(steps, a.compareAliases(tenant, stored[wanted[i].Name], &wanted[i], prune)...)
		delete(stored, wanted[i].Name)
	}
	if len(stored) > 0 && slices.ContainsFunc(steps, func(s *step) bool { return s.Action == stepCreate }) {
		output.Row(a.sys.Stderr, fmt.Sprintf("note: the file adds a consumer and omits %s; a renamed consumer runs its events again, "+
			"unless it keeps its name and lists the new one in 'aliases'", output.Plain(slices.Min(slices.Collect(maps.Keys(stored))))))
	}
	if prune {
		steps = append(steps, a.deleteConsumerSteps(tenant, stored)...)
	}
	return steps, nil
}

func allConsumers(ctx context.Context, remote *client.Flags, api warifuv1connect.TenantAdminServiceClient, tenant string) ([]*warifuv1.Consumer, error) {
	found, _, err := client.Collect(0, func(size uint32, token string) (*warifuv1.ListConsumersResponse, error) {
		return client.Call(ctx, remote, api.ListConsumers, &warifuv1.ListConsumersRequest{Tenant: tenant, PageSize: size, PageToken: token})
	}, (*warifuv1.ListConsumersResponse).GetConsumers)
	return found, err
}

// compareConsumer returns the step that creates or updates a consumer, or nil if it is up to date.
// stored is nil if the server has no such consumer.
func (a *applier) compareConsumer(ctx context.Context, tenant string, tenantExists bool, stored *warifuv1.Consumer, wanted *declaredConsumer) (*step, error) {
	policy, err := wanted.Policy.message()
	if err != nil {
		return nil, err
	}
	s := &step{Action: stepCreate, Tenant: tenant, Consumer: wanted.Name, changeID: uuid.New().String()}
	if stored != nil {
		s.Action, s.version = stepUpdate, stored.GetVersion()
		s.Fields = consumerDifference(stored, policy, wanted)
		s.warnings = settingrisk.Consumer(stored, &warifuv1.Consumer{
			Policy: policy, Note: wanted.Note, Labels: wanted.Labels, Aliases: stored.GetAliases(), // aliases have their own steps
		})
		if len(s.Fields) == 0 {
			return nil, nil
		}
	} else if tenantExists {
		s.warnings = declarationWarnings(ctx, &a.client, a.tenantAPI, tenant, wanted.Name, policy)
	}
	setRequest(a, s, a.tenantAPI.PutConsumer, &warifuv1.PutConsumerRequest{
		Tenant: tenant, Name: wanted.Name, Policy: policy, Note: wanted.Note, Labels: wanted.Labels,
	})
	return s, nil
}

func consumerDifference(stored *warifuv1.Consumer, policy *warifuv1.ConsumerPolicy, wanted *declaredConsumer) []fieldChange {
	was := declaredPolicyOf(stored.GetPolicy()).rows()
	var out []fieldChange
	for i, field := range declaredPolicyOf(policy).rows() {
		out = appendIfChanged(out, field[0], was[i][1], field[1])
	}
	out = appendIfChanged(out, "labels", labelText(stored.GetLabels()), labelText(registry.SortedLabels(wanted.Labels)))
	return appendIfChanged(out, "note", stored.GetNote(), wanted.Note)
}

func (a *applier) deleteConsumerSteps(tenant string, left map[string]*warifuv1.Consumer) []*step {
	var steps []*step
	for name, c := range left {
		s := &step{
			Action: stepDelete, Tenant: tenant, Consumer: name, changeID: uuid.New().String(), version: c.GetVersion(),
			warnings: []string{"the consumer and its policy will be deleted"},
		}
		setRequest(a, s, a.tenantAPI.DeleteConsumer, &warifuv1.DeleteConsumerRequest{Tenant: tenant, Name: name})
		steps = append(steps, s)
	}
	slices.SortFunc(steps, func(x, y *step) int { return strings.Compare(x.Consumer, y.Consumer) })
	return steps
}
