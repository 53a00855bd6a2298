package daemon

import (
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// devConsumers are declared in the tenant of `warifu dev`: load tests load no
// consumer that is not labelled for it, and here nothing is in the way of one.
// Other names stay open.
var devConsumers = []registry.Consumer{
	{Name: "loadtest"},
	{Name: "loadtest-hold", Hold: true},
	{Name: "loadtest-other", Sliding: true},
}

// missingConsumers are those of devConsumers of which nothing is known. One that
// somebody has changed, deleted, or damaged stays as it is.
func missingConsumers(known *registry.Changes, dev claim.TenantID) (out []registry.Consumer) {
	seen := map[registry.Ref]bool{}
	for i := range known.Consumers {
		seen[registry.ConsumerRef(known.Consumers[i].Tenant, known.Consumers[i].Name)] = true
	}
	for i := range known.Unreadable {
		seen[known.Unreadable[i].Ref] = true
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
