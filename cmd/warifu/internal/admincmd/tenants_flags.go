package admincmd

import (
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// tenantFlags are the settings flags of `tenants create` and `tenants update`.
type tenantFlags struct {
	cmd    *cobra.Command
	strict bool
	note   string
	quotas warifuv1.Quotas
}

type quotaField struct {
	name, help string
	value      *int64
}

func quotaFields(q *warifuv1.Quotas) []quotaField {
	return []quotaField{
		{"requests-per-second", "rate limit in requests per second", &q.RequestsPerSecond},
		{"items-per-second", "rate limit in events per second, counting each item of a batch", &q.ItemsPerSecond},
		{"live-leases-max", "maximum number of active leases", &q.LiveLeasesMax},
		{"retained-keys-max", "maximum number of retained records", &q.RetainedKeysMax},
		{"stored-bytes-max", "storage quota, such as 10GiB", &q.StoredBytesMax},
		{"in-doubt-max", "maximum number of in-doubt claims", &q.InDoubtMax},
	}
}

// cloneQuotas returns a copy of a tenant's quotas. It never returns nil.
func cloneQuotas(t *warifuv1.Tenant) *warifuv1.Quotas {
	if t.GetQuotas() == nil {
		return &warifuv1.Quotas{}
	}
	return proto.CloneOf(t.GetQuotas())
}

func (t *tenantFlags) bind(cmd *cobra.Command) {
	t.cmd = cmd
	cmd.Flags().BoolVar(&t.strict, "strict", false, "reject claims for undeclared consumers")
	cmd.Flags().StringVar(&t.note, "note", "", "free-text description of the tenant")
	for _, q := range quotaFields(&t.quotas) {
		cmd.Flags().Int64Var(q.value, q.name, 0, q.help+" (0 = the installation's default)")
	}
}

func (t *tenantFlags) anySet() bool {
	names := []string{"strict", "note"}
	for _, q := range quotaFields(&t.quotas) {
		names = append(names, q.name)
	}
	return slices.ContainsFunc(names, t.cmd.Flags().Changed)
}

// overlay returns the stored settings, overridden by the flags that the user set.
func (t *tenantFlags) overlay(stored *warifuv1.Tenant) *warifuv1.Tenant {
	next := &warifuv1.Tenant{
		Name: stored.GetName(), StrictConsumers: stored.GetStrictConsumers(), Note: stored.GetNote(), Quotas: cloneQuotas(stored),
	}
	into := quotaFields(next.GetQuotas())
	for i, q := range quotaFields(&t.quotas) {
		if t.cmd.Flags().Changed(q.name) {
			*into[i].value = *q.value
		}
	}
	if t.cmd.Flags().Changed("strict") {
		next.StrictConsumers = t.strict
	}
	if t.cmd.Flags().Changed("note") {
		next.Note = t.note
	}
	return next
}
