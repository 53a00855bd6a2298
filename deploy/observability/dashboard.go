package main

import (
	"encoding/json"
	"fmt"

	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/prometheus"
	"github.com/grafana/grafana-foundation-sdk/go/timeseries"
)

// query is a PromQL expression and its legend. A legend such as "{{decision}}" names each of the
// resulting lines after its value of that label.
type query struct{ expr, legend string }

// panel is one chart.
type panel struct {
	title, about, unit string
	queries            []query
}

// section is a titled group of panels.
type section struct {
	title  string
	panels []panel
}

const instance = `instance=~"$instance"`

// quantile returns the PromQL for quantile q of a histogram, grouped by the given label, over
// Grafana's rate interval. The last argument is appended to the label matchers.
func quantile(q float64, metric, by, more string) string {
	return fmt.Sprintf(`histogram_quantile(%g, sum by (le, %s) (rate(%s_bucket{%s%s}[$__rate_interval])))`, q, by, metric, instance, more)
}

func rate(metric, more string) string {
	return fmt.Sprintf(`rate(%s{%s%s}[$__rate_interval])`, metric, instance, more)
}

func sumBy(label, expr string) string { return fmt.Sprintf("sum by (%s) (%s)", label, expr) }

func now(metric string) string { return fmt.Sprintf("%s{%s}", metric, instance) }

func sections() []section {
	return []section{
		{"Claims", []panel{
			{"Claims by decision", "Claims per second, by the decision that the server returned.", "reqps", []query{{sumBy("decision", rate("warifu_claims_total", "")), "{{decision}}"}}},
			{"Duplicate rate", "Duplicates as a percentage of claims that got a decision.", "percentunit", []query{{
				fmt.Sprintf(`sum(%s) / (sum(%s) > 0)`, rate("warifu_claims_total", `,decision="duplicate"`), rate("warifu_claims_total", `,decision!~"failed|quota_exceeded"`)), "duplicates",
			}}},
			{"Request latency", "Excludes claims that may wait for another attempt (method ClaimWait).", "s", []query{
				{quantile(0.5, "warifu_rpc_duration_seconds", "method", `,method=~"Claim|BatchClaim|Complete|BatchComplete"`), "{{method}} p50"},
				{quantile(0.99, "warifu_rpc_duration_seconds", "method", `,method=~"Claim|BatchClaim|Complete|BatchComplete"`), "{{method}} p99"},
			}},
			{"Failed requests", "By status code, including client errors.", "reqps", []query{
				{sumBy("code", rate("warifu_rpc_requests_total", `,code!="ok"`)), "{{code}}"},
				{sumBy("code", rate("warifu_rpc_partial_failures_total", "")), "{{code}}, inside batches"},
			}},
			{"Error budget burn rate", "A rate of 1 uses exactly the budget of 0.1% over 30 days.", "none", []query{
				{errorRatio("1h") + fmt.Sprintf(" / %g", budget), "last 1h"}, {errorRatio("6h") + fmt.Sprintf(" / %g", budget), "last 6h"},
			}},
			{"Events that need attention", "Unprotected runs, new in-doubt claims and lost completions per second.", "none", []query{
				{sumBy("instance", rate("warifu_unprotected_runs_total", "")), "unprotected {{instance}}"},
				{sumBy("instance", rate("warifu_in_doubt_put_total", "")), "in doubt {{instance}}"},
				{sumBy("instance", rate("warifu_lost_completions_total", "")), "lost completions {{instance}}"},
			}},
			{"Claims in doubt", "Claims that wait to be resolved, in all tenants.", "none", []query{{perInstallation(now("warifu_in_doubt_claims")), "{{job}} {{namespace}}"}}},
			{"Oldest claim in doubt", "How long it has waited, and how old the count is.", "s", []query{
				{perInstallation(now("warifu_in_doubt_oldest_seconds")), "oldest claim {{job}} {{namespace}}"},
				{perInstallation(now("warifu_in_doubt_count_age_seconds")), "count {{job}} {{namespace}}"},
			}},
		}},
		{"Load", []panel{
			{"Concurrency limit", "How many requests may call the store at once, and how many do.", "none", []query{{now("warifu_rpc_slots"), "limit {{instance}}"}, {now("warifu_rpc_slots_used"), "in use {{instance}}"}}},
			{"Queued and shed requests", "Requests waiting for a concurrency slot, and requests rejected because of overload.", "none", []query{
				{now("warifu_rpc_queued"), "queued {{instance}}"}, {sumBy("instance", rate("warifu_rpc_shed_total", "")), "shed per second {{instance}}"},
			}},
			{"Batch size", "Average items per batch. Larger batches cost less per item.", "none", []query{{
				fmt.Sprintf("sum by (lane) (%s) / (sum by (lane) (%s) > 0)", rate("warifu_arbiter_items_total", ""), rate("warifu_arbiter_batches_total", "")), "{{lane}}",
			}}},
			{"Quota rejections", "Requests and batch items rejected by a tenant quota.", "reqps", []query{{sumBy("quota", rate("warifu_quota_refused_total", "")), "{{quota}}"}}},
			{"CPU", "Cores in use.", "none", []query{{rate("process_cpu_seconds_total", ""), "{{instance}}"}}},
			{"Memory", "Resident memory of the process, and the part used by the key filter.", "bytes", []query{{now("process_resident_memory_bytes"), "process {{instance}}"}, {now("warifu_filter_bytes"), "filter {{instance}}"}}},
		}},
		{"Store", []panel{
			{"Store latency", "99th percentile, by operation.", "s", []query{{quantile(0.99, "warifu_store_operation_duration_seconds", "operation", ""), "{{operation}}"}}},
			{"Store calls", "Calls per second, by outcome.", "reqps", []query{{sumBy("outcome", rate("warifu_store_operations_total", "")), "{{outcome}}"}}},
			{"Records", "Estimated number of stored records.", "none", []query{{now("warifu_store_records"), "{{instance}}"}}},
			{"Disk", "Size of the store, including its log, and free disk space.", "bytes", []query{
				{now("warifu_store_disk_bytes"), "store {{instance}}"}, {now("warifu_store_log_bytes"), "log {{instance}}"}, {now("warifu_store_free_bytes"), "free {{instance}}"},
			}},
			{"Filter", "Fill ratio of the key filter, and the percentage of new keys that still need a store read.", "percentunit", []query{
				{now("warifu_filter_fill_ratio"), "fill {{instance}}"},
				{fmt.Sprintf("%[1]s / (%[1]s + %[2]s > 0)", rate("warifu_filter_false_positives_total", ""), rate("warifu_filter_skipped_reads_total", "")), "false positives {{instance}}"},
			}},
			{"Circuit breaker and readiness", "Each series is 1 when true and 0 when false.", "none", []query{
				{now("warifu_ready"), "ready {{instance}}"}, {now("warifu_store_up"), "store up {{instance}}"}, {fmt.Sprintf(`warifu_breaker_state{%s,state="open"}`, instance), "breaker open {{instance}}"},
			}},
		}},
		{"Retention and tenants", []panel{
			{"Sweep lag", "How long records have been due for deletion, at most.", "s", []query{{now("warifu_sweep_lag_seconds"), "{{instance}}"}}},
			{"Sweeps", "Records deleted per second, and the estimated backlog.", "none", []query{
				{sumBy("instance", rate("warifu_sweep_deleted_total", "")), "deleted {{instance}}"}, {now("warifu_sweep_backlog"), "backlog {{instance}}"},
			}},
			{"Late redeliveries", "Duplicates per second that arrived after the redelivery window. If any appear, increase the window.", "none", []query{{sumBy("instance", rate("warifu_redelivery_late_total", "")), "{{instance}}"}}},
			{"Tenant and key cache age", "A revoked API key may keep working for this long.", "s", []query{{now("warifu_directory_age_seconds"), "{{instance}}"}}},
		}},
	}
}

const (
	panelHeight = 8
	panelSpan   = 8
)

func dashboardJSON() ([]byte, error) {
	source := dashboard.NewDatasourceVariableBuilder("source").Label("Prometheus").Type("prometheus")
	instances := dashboard.NewQueryVariableBuilder("instance").Label("Server").Datasource(prometheusSource()).
		Query(dashboard.StringOrMap{String: cog.ToPtr("label_values(warifu_build_info, instance)")}).Multi(true).IncludeAll(true).
		Refresh(dashboard.VariableRefreshOnTimeRangeChanged)
	b := dashboard.NewDashboardBuilder("Warifu").Uid("warifu").Tags([]string{"warifu"}).Refresh("30s").Time("now-3h", "now").
		Timezone("browser").Tooltip(dashboard.DashboardCursorSyncCrosshair).WithVariable(source).WithVariable(instances).
		Link(dashboard.NewDashboardLinkBuilder("Runbooks").Type(dashboard.DashboardLinkTypeLink).Url(runbooks).TargetBlank(true))
	for _, s := range sections() {
		b.WithRow(dashboard.NewRowBuilder(s.title))
		for _, p := range s.panels {
			b.WithPanel(chart(&p))
		}
	}
	built, err := b.Build()
	if err != nil {
		return nil, fmt.Errorf("build the dashboard: %w", err)
	}
	text, err := json.MarshalIndent(built, "", "  ")
	return append(text, '\n'), err
}

func prometheusSource() common.DataSourceRef {
	return common.DataSourceRef{Type: cog.ToPtr("prometheus"), Uid: cog.ToPtr("${source}")}
}

func chart(p *panel) *timeseries.PanelBuilder {
	b := timeseries.NewPanelBuilder().Title(p.title).Description(p.about).Unit(p.unit).Min(0).Height(panelHeight).Span(panelSpan).
		Datasource(prometheusSource()).FillOpacity(10).
		Tooltip(common.NewVizTooltipOptionsBuilder().Mode(common.TooltipDisplayModeMulti))
	for i, q := range p.queries {
		b.WithTarget(prometheus.NewDataqueryBuilder().Expr(q.expr).LegendFormat(q.legend).RefId(string(rune('A' + i))))
	}
	return b
}
