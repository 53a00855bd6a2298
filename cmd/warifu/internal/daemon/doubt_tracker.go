package daemon

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// openDoubtTracker creates the job that counts the claims in doubt and keeps their findings.
func (d *daemon) openDoubtTracker(comps *components, store *stores.Store, owner string) {
	comps.doubts = doubt.NewTracker(doubt.TrackerConfig{
		Store: store.Store, Registry: store.Registry, Owner: owner, Clock: d.sys.Now, Pause: backoff.Sleep, Logger: d.log,
		Tenants: func() (all []claim.TenantID) {
			for t := range comps.directory.Table().Tenants() {
				if t.State != registry.TenantDeleting && t.State != registry.TenantDeleted {
					all = append(all, t.ID)
				}
			}
			return all
		},
	})
}

// doubtCollector exports the installation's claims in doubt. The metrics have no labels: the
// findings name the tenants and consumers.
type doubtCollector struct{ tracker *doubt.Tracker }

var (
	doubtClaims = prometheus.NewDesc("warifu_in_doubt_claims",
		"Claims in doubt in all tenants. Every server reports the same count, so use max and not sum. Absent until the server has read a count.", nil, nil)
	doubtOldest = prometheus.NewDesc("warifu_in_doubt_oldest_seconds",
		"How long the oldest claim has been in doubt; 0 if none is.", nil, nil)
	doubtCountAge = prometheus.NewDesc("warifu_in_doubt_count_age_seconds",
		"Time within which every tenant's claims in doubt were counted. It grows while counting fails, and the last count stays.", nil, nil)
)

// Describe implements prometheus.Collector.
func (doubtCollector) Describe(out chan<- *prometheus.Desc) {
	out <- doubtClaims
	out <- doubtOldest
	out <- doubtCountAge
}

// Collect implements prometheus.Collector.
func (c doubtCollector) Collect(out chan<- prometheus.Metric) {
	w := c.tracker.Waiting()
	out <- prometheus.MustNewConstMetric(doubtCountAge, prometheus.GaugeValue, w.CountAge.Seconds())
	if !w.Known { // a zero would clear the alert
		return
	}
	out <- prometheus.MustNewConstMetric(doubtClaims, prometheus.GaugeValue, float64(w.Claims))
	out <- prometheus.MustNewConstMetric(doubtOldest, prometheus.GaugeValue, w.Oldest.Seconds())
}
