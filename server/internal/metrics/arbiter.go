package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/arbiter"
)

func arbiterGauges() []scrapedMetric {
	out := []scrapedMetric{
		newGauge("warifu_ready", "1 if /readyz passes: this server has finished starting and is not draining.", func(s *snapshot) float64 { return boolValue(s.src.Ready()) }),
		newGauge("warifu_waiters", "Claims waiting for another attempt to finish.", func(s *snapshot) float64 { return float64(s.arbiter.Waiters) }),
		newGauge("warifu_watched_keys", "Keys that have waiting claims.", func(s *snapshot) float64 { return float64(s.arbiter.WatchedKeys) }),
		newCounter("warifu_waiters_refused_total", "Claims that returned without waiting because too many were already waiting.", func(s *snapshot) float64 { return float64(s.arbiter.WaitersRefused) }),
		newCounter("warifu_polls_total", "Store polls for keys that have waiting claims.", func(s *snapshot) float64 { return float64(s.arbiter.Polls) }),
	}
	out = append(out, lane("claim", func(s *arbiter.Stats) *arbiter.LaneStats { return &s.Claims })...)
	out = append(out, lane("transition", func(s *arbiter.Stats) *arbiter.LaneStats { return &s.Transitions })...)
	out = append(out, lane("save", func(s *arbiter.Stats) *arbiter.LaneStats { return &s.Saves })...)
	return append(out, lane("lookup", func(s *arbiter.Stats) *arbiter.LaneStats { return &s.Lookups })...)
}

// lane returns the metrics of one of the queues in which the arbiter batches store requests.
func lane(name string, read func(*arbiter.Stats) *arbiter.LaneStats) []scrapedMetric {
	labels := prometheus.Labels{"lane": name}
	one := func(metric, help string, kind prometheus.ValueType, item func(*arbiter.LaneStats) int64) scrapedMetric {
		return scrapedMetric{prometheus.NewDesc("warifu_arbiter_"+metric, help, nil, labels), kind,
			func(s *snapshot) float64 { return float64(item(read(&s.arbiter))) }}
	}
	return []scrapedMetric{
		one("batches_total", "Batches processed.", prometheus.CounterValue, func(l *arbiter.LaneStats) int64 { return l.Batches }),
		one("items_total", "Items processed in batches.", prometheus.CounterValue, func(l *arbiter.LaneStats) int64 { return l.Items }),
		one("folded_items_total", "Items handled together with another item for the same key.", prometheus.CounterValue, func(l *arbiter.LaneStats) int64 { return l.Folded }),
		one("store_trips_total", "Round trips to the store.", prometheus.CounterValue, func(l *arbiter.LaneStats) int64 { return l.Trips }),
		one("overloaded_items_total", "Items rejected because the queue was full.", prometheus.CounterValue, func(l *arbiter.LaneStats) int64 { return l.Overloaded }),
		one("dropped_items_total", "Items canceled by the caller before they were sent to the store.", prometheus.CounterValue, func(l *arbiter.LaneStats) int64 { return l.Dropped }),
		one("queued_items", "Items waiting to be sent to the store.", prometheus.GaugeValue, func(l *arbiter.LaneStats) int64 { return l.Queued }),
	}
}
