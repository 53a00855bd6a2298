package admincmd

import (
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// tenantFlags are a tenant's settings.
type tenantFlags struct {
	cmd    *cobra.Command
	strict bool
	note   string
	quotas warifuv1.Quotas
}

// quotaField is one of a tenant's quotas, with its name in the API as a flag.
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

// cloneQuotas is a copy of a tenant's quotas, which may be missing.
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

// anySet reports whether any setting was.
func (t *tenantFlags) anySet() bool {
	names := []string{"strict", "note"}
	for _, q := range quotaFields(&t.quotas) {
		names = append(names, q.name)
	}
	return slices.ContainsFunc(names, t.cmd.Flags().Changed)
}

// overlay is what is stored with what was given in its place.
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

// tightens reports whether a tenant may be refused something after a change that
// it was not refused before.
func tightens(before, after *warifuv1.Tenant) bool {
	if after.GetStrictConsumers() && !before.GetStrictConsumers() {
		return true
	}
	was := quotaFields(cloneQuotas(before))
	for i, q := range quotaFields(cloneQuotas(after)) {
		old, now := *was[i].value, *q.value
		if old != now && (now == 0 || old == 0 || now < old) { // the default may be anything
			return true
		}
	}
	return false
}
