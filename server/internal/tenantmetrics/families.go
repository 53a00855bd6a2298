package tenantmetrics

import (
	"maps"
	"slices"

	dto "github.com/prometheus/client_model/go"

	"github.com/warifu/warifu/server/internal/consumerusage"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// consumersMax limits the consumers of each metric. The others are summed under traffic.Overflow.
const consumersMax = traffic.TotalsNamesMax

// view is a tenant's statistics and the key that reads them.
type view struct {
	tenant *tenant.Tenant
	reader *tenant.Principal
	limits quota.Limits
	totals traffic.Rollup
	usage  *consumerusage.Usage
}

// families returns the metrics that have samples. Their names differ from those of a server's own
// metrics, so that one Prometheus can hold both.
func (v *view) families() []*dto.MetricFamily {
	counted := v.countedConsumers()
	all := append(v.consumerGauges(counted), v.claims(counted))
	if v.reader.ConsumerPrefix == "" {
		all = append(all, v.quotas()...)
	}
	return slices.DeleteFunc(all, func(f *dto.MetricFamily) bool { return len(f.GetMetric()) == 0 })
}

// countedConsumers returns the visible consumers that have counters. While there is room, it adds
// the declared ones, so that Prometheus sees zero before their first claim.
func (v *view) countedConsumers() []string {
	names := slices.Collect(maps.Keys(v.totals))
	room := consumersMax - len(names)
	if v.totals[traffic.Overflow] != nil {
		room++
	}
	for _, name := range slices.Sorted(v.tenant.ConsumerNames()) {
		if room > 0 && v.totals[name] == nil && v.reader.Consumer(name) && traffic.Declared(v.tenant, name) {
			names, room = append(names, name), room-1
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !v.reader.Consumer(name) })
}

func (v *view) claims(consumers []string) *dto.MetricFamily {
	f := family("warifu_consumer_claims_total", "Claims on all servers, by decision.", dto.MetricType_COUNTER)
	for _, name := range consumers {
		var counts traffic.Counts
		if c := v.totals[name]; c != nil {
			counts = *c
		}
		for d := range claim.Decision(metrics.Decisions) {
			f.Metric = append(f.Metric, &dto.Metric{
				Label: v.labels("consumer", name, "decision", metrics.DecisionLabel(d)), Counter: &dto.Counter{Value: new(float64(counts[d]))},
			})
		}
	}
	return f
}

// usageRows returns the usage of the visible consumers. Those with claims in doubt get a row first.
func (v *view) usageRows(counted []string) map[string]consumerusage.Counts {
	rows := map[string]consumerusage.Counts{}
	var rest consumerusage.Counts
	for _, name := range v.usage.Ranked() {
		switch {
		case !v.reader.Consumer(name):
		case len(rows) < consumersMax:
			rows[name] = v.usage.Consumers[name]
		default:
			rest.Add(v.usage.Consumers[name])
		}
	}
	for _, name := range counted {
		if name != traffic.Overflow && len(rows) < consumersMax {
			rows[name] = v.usage.Consumers[name]
		}
	}
	if rest != (consumerusage.Counts{}) {
		rows[traffic.Overflow] = rest
	}
	return rows
}

func (v *view) consumerGauges(counted []string) []*dto.MetricFamily {
	inDoubt := family("warifu_consumer_in_doubt", "Claims in doubt.", dto.MetricType_GAUGE)
	age := family("warifu_consumer_in_doubt_oldest_seconds", "How long the oldest claim has been in doubt; 0 if none is.", dto.MetricType_GAUGE)
	leases := family("warifu_consumer_live_leases", "Unexpired leases.", dto.MetricType_GAUGE)
	keys := family("warifu_consumer_retained_keys", "Retained records, for the tenant's largest consumers.", dto.MetricType_GAUGE)
	bytes := family("warifu_consumer_stored_bytes", "Size of the retained records, for the tenant's largest consumers.", dto.MetricType_GAUGE)
	rows := v.usageRows(counted)
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		c, labels := rows[name], v.labels("consumer", name)
		addGauge(inDoubt, labels, float64(c.InDoubt))
		addGauge(leases, labels, float64(c.EventLeases))
		if c.InDoubt == 0 || c.OldestInDoubt > 0 { // otherwise the age is unknown
			addGauge(age, labels, c.OldestInDoubt.Seconds())
		}
		if c.Keys > 0 {
			addGauge(keys, labels, float64(c.Keys))
			addGauge(bytes, labels, float64(c.Bytes))
		}
	}
	return []*dto.MetricFamily{inDoubt, age, leases, keys, bytes}
}

func (v *view) quotas() []*dto.MetricFamily {
	used := family("warifu_tenant_quota_used", "The tenant's use of each quota.", dto.MetricType_GAUGE)
	limit := family("warifu_tenant_quota_limit", "The tenant's quotas; absent if unlimited.", dto.MetricType_GAUGE)
	total := v.usage.Total
	for _, q := range []struct {
		name        string
		used, limit int64
	}{
		{quota.LiveLeases.String(), total.Live, v.limits.LiveLeases}, {quota.Keys.String(), total.Keys, v.limits.Keys},
		{quota.Bytes.String(), total.Bytes, v.limits.Bytes}, {quota.InDoubt.String(), total.InDoubt, v.limits.InDoubt},
	} {
		labels := v.labels("quota", q.name)
		addGauge(used, labels, float64(q.used))
		if q.limit > 0 {
			addGauge(limit, labels, float64(q.limit))
		}
	}
	return []*dto.MetricFamily{used, limit}
}

// labels takes names and values in turn, and adds the tenant.
func (v *view) labels(pairs ...string) []*dto.LabelPair {
	out := []*dto.LabelPair{{Name: new("tenant"), Value: &v.tenant.Name}}
	for pair := range slices.Chunk(pairs, 2) {
		out = append(out, &dto.LabelPair{Name: &pair[0], Value: &pair[1]})
	}
	return out
}

func family(name, help string, kind dto.MetricType) *dto.MetricFamily {
	return &dto.MetricFamily{Name: &name, Help: &help, Type: &kind}
}

func addGauge(f *dto.MetricFamily, labels []*dto.LabelPair, value float64) {
	f.Metric = append(f.Metric, &dto.Metric{Label: labels, Gauge: &dto.Gauge{Value: &value}})
}
