package daemon

import (
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// devConsumers let load tests run against `warifu dev` without setup, since a load test only uses
// consumers labelled "loadtest". The tenant also accepts undeclared consumers.
var devConsumers = []registry.Consumer{
	{Name: "loadtest"},
	{Name: "loadtest-hold", Hold: true},
	{Name: "loadtest-other", Sliding: true},
}

// missingConsumers returns the devConsumers that were never declared. Consumers that are modified,
// deleted or corrupt are left alone.
func missingConsumers(snapshot *registry.Changes, dev claim.TenantID) (out []registry.Consumer) {
	seen := map[registry.Ref]bool{}
	for i := range snapshot.Consumers {
		seen[registry.ConsumerRef(snapshot.Consumers[i].Tenant, snapshot.Consumers[i].Name)] = true
	}
	for i := range snapshot.Unreadable {
		seen[snapshot.Unreadable[i].Ref] = true
	}
	for _, c := range devConsumers {
		if seen[registry.ConsumerRef(dev, c.Name)] {
			continue
		}
		c.Tenant, c.Labels, c.Note = dev, []string{"loadtest"}, "created by warifu dev"
		out = append(out, c)
	}
	return out
}
