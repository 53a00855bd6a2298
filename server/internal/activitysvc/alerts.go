package activitysvc

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// conditions are the observations that alerts derive from.
type conditions struct {
	storeErr     error
	restored     tenant.Restored
	failover     *registry.Finding
	clockBehind  bool
	clockSuspect bool
	failOpen     traffic.FailOpen
	journal      journal.Stats
}

// alerts returns the active alerts, most severe first.
func (c *conditions) alerts() (alerts []*warifuv1.Alert) {
	add := func(kind warifuv1.AlertKind, at time.Time, message string) {
		a := &warifuv1.Alert{Kind: kind, Message: message}
		if !at.IsZero() {
			a.Time = timestamppb.New(at)
		}
		alerts = append(alerts, a)
	}
	if c.storeErr != nil {
		add(warifuv1.AlertKind_ALERT_KIND_STORE_UNAVAILABLE, time.Time{}, storeMessage(c.storeErr))
	}
	if c.restored.Open {
		add(warifuv1.AlertKind_ALERT_KIND_RESTORE, c.restored.At.Std(), restoreMessage(c.restored))
	}
	if f := c.failover; f != nil {
		add(warifuv1.AlertKind_ALERT_KIND_FAILOVER, f.Created.Std(), fmt.Sprintf(
			"The database failed over, restarted or was restored and may have lost commits, so completed events may look new. "+
				"Follow docs/runbooks/failover.md, then run `warifu findings resolve %s`.", f.ID))
	}
	if c.clockBehind {
		add(warifuv1.AlertKind_ALERT_KIND_CLOCK_SUSPECT, time.Time{},
			"The store's clock is more than an hour behind store time, so all claims fail. "+
				"Correct the clock, or run `warifu clock repair` if it is right. See docs/runbooks/clock.md.")
	} else if c.clockSuspect {
		add(warifuv1.AlertKind_ALERT_KIND_CLOCK_SUSPECT, time.Time{},
			"The store's clock jumped, so servers neither take over expired leases nor delete records. "+
				"This is normal for a minute after a long downtime. Run `warifu clock status`, and correct a wrong clock at once. See docs/runbooks/clock.md.")
	}
	if facts := c.failOpenFacts(); len(facts) > 0 {
		at := c.failOpen.Last
		if at.IsZero() {
			at = c.journal.Oldest.Std()
		}
		add(warifuv1.AlertKind_ALERT_KIND_FAIL_OPEN, at, "Events ran without deduplication and may have run twice. "+strings.Join(facts, " ")+
			" Run `warifu findings list --kind reconcile.` to list the affected events. See docs/runbooks/unprotected-runs.md.")
	}
	return alerts
}

// storeMessage omits the error's own text, which can name hosts and paths.
func storeMessage(err error) string {
	if errors.Is(err, storage.ErrFull) {
		return "The store's disk is full, so new claims are rejected. Follow docs/runbooks/disk-full.md."
	}
	return "The store does not accept claims from this server, so claims fail or run unprotected, depending on each consumer's policy. " +
		"Run `warifu doctor` and follow docs/runbooks/store-down.md."
}

func restoreMessage(r tenant.Restored) string {
	if r.ClockBehind {
		return "A restore is marked and the store's clock was behind, so no new event is granted. " +
			"Correct the clock, follow docs/runbooks/restore.md, then run `warifu restore accept`."
	}
	if r.Provisional {
		return "The servers set a provisional restore mark, so unknown events wait unless their event time is after it. FAIL_OPEN consumers run them unprotected. " +
			"Follow docs/runbooks/failover.md, then run `warifu restore accept` or `warifu restore withdraw`."
	}
	return "A restore is marked, so claims for unknown events are rejected unless their event time is after the mark. " +
		"Follow docs/runbooks/restore.md, then run `warifu restore accept`."
}

func (c *conditions) failOpenFacts() (facts []string) {
	if n := c.failOpen.Unprotected; n > 0 {
		facts = append(facts, fmt.Sprintf("Servers returned UNPROTECTED for %s in the last hour.", format.Plural(n, "claim", "claims")))
	}
	if n := c.failOpen.Reconciled; n > 0 {
		facts = append(facts, fmt.Sprintf("Clients reported %s in the last hour.", format.Plural(n, "unprotected run", "unprotected runs")))
	}
	if n := c.journal.Entries; n > 0 {
		facts = append(facts, fmt.Sprintf("This server's journal has %s to reconcile.", format.Plural(n, "run", "runs")))
	}
	return facts
}
