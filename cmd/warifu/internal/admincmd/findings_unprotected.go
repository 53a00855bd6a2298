package admincmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage/claim"
)

func newFindingsUnprotected(sys *system.System) *cobra.Command {
	var c tenantAdminCommand
	var from, until string
	runs := runCollector{found: map[runID]unprotectedRun{}}
	cmd := &cobra.Command{
		Use: "unprotected", Short: "List every event that ran unprotected, oldest first", Args: cobra.NoArgs,
		Long: `Lists each attempt that ran, or may have run, without deduplication in the last 90 days.
A run appears when its client reports it, or else when the server reconciles its
journal, which is journal_grace after the outage. It needs the admin:tenant scope.

RECORDED       The run is stored as completed, so redeliveries are duplicates.
RAN_TWICE      Another attempt completed the event too.
CONFLICT       The event's record has different content.
MAY_RUN_TWICE  Another attempt was granted the event, or also ran it unprotected.
UNKNOWN_RUN    The run's outcome was not reported, so a redelivery runs again.
CANNOT_TELL    The run was reported after the retention period.`,
		Example: `  warifu findings unprotected --from 2h
  warifu findings unprotected --consumer mails -o json > runs.json`,
	}
	c.bindRead(sys, cmd)
	cmd.Flags().StringVar(&runs.consumer, "consumer", "", "only runs of this consumer")
	cmd.Flags().StringVar(&from, "from", "", "only runs at or after this `time`: "+pastForms)
	cmd.Flags().StringVar(&until, "until", "", "only runs before this `time`: "+pastForms)
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		if runs.from, err = timeOrAgo(sys.Now(), "--from", from); err != nil {
			return err
		}
		if runs.until, err = timeOrAgo(sys.Now(), "--until", until); err != nil {
			return err
		}
		if err := c.connect(); err != nil {
			return err
		}
		if err := runs.collect(cmd.Context(), &c); err != nil {
			return err
		}
		if runs.recheckFailed {
			output.Row(sys.Stderr, "warning: the server could not read some records, so an UNKNOWN_RUN event may have run again; repeat the command later")
		}
		all := runs.sorted()
		return c.out.Write(sys.Stdout, all, func(w io.Writer) { printRuns(w, all) })
	}
	return cmd
}

// runID identifies an attempt. A tenant of the configuration file has an ID instead of a name.
type runID struct {
	Tenant   string         `json:"tenant,omitempty"`
	TenantID claim.TenantID `json:"tenant_id,omitempty"`
	Consumer string         `json:"consumer"`
	EventID  string         `json:"event_id"`
	Attempt  string         `json:"attempt_id"`
}

// event returns the ID without its attempt.
func (id runID) event() runID {
	id.Attempt = ""
	return id
}

type unprotectedRun struct {
	runID
	Ran    time.Time `json:"ran_at"`
	Result string    `json:"result"`
}

// runCollector merges the parts of the list, which can name a run several times.
type runCollector struct {
	consumer    string
	from, until *timestamppb.Timestamp
	found       map[runID]unprotectedRun // also outside the time range, because those runs reveal repeats
	// recheckFailed means that some results may be outdated.
	recheckFailed bool
}

// collect reads every page, so that a failure prints no part of the list.
func (rc *runCollector) collect(ctx context.Context, c *tenantAdminCommand) error {
	progress := task.Start(c.sys, "listing", "run the command again to start over")
	defer progress.Stop()
	fetch := c.findingPages(ctx, &warifuv1.ListFindingsRequest{
		Kind: settle.KindList, States: []warifuv1.FindingState{warifuv1.FindingState_FINDING_STATE_RESOLVED},
	})
	for token := ""; ; {
		page, err := fetch(0, token)
		if err != nil {
			return err
		}
		for _, part := range page.GetFindings() {
			if err := rc.add(part); err != nil {
				return fmt.Errorf("read finding %s: %w", output.Plain(part.GetId()), err)
			}
		}
		progress.Setf("%d read", len(rc.found))
		switch page.GetNextPageToken() {
		case "":
			return nil
		case token:
			return client.ErrSamePage
		}
		token = page.GetNextPageToken()
	}
}

// resultsByCertainty orders the results. If the reports of a run differ, the later one here wins.
var resultsByCertainty = []string{
	claim.RunUnknown.String(), claim.CannotTell.String(), claim.RunRecorded.String(),
	claim.MayRunTwice.String(), claim.RanTwice.String(), claim.RunConflict.String(),
}

func (rc *runCollector) add(part *warifuv1.Finding) error {
	var list settle.List
	if err := json.Unmarshal([]byte(part.GetDetails()), &list); err != nil {
		return err
	}
	rc.recheckFailed = rc.recheckFailed || list.RecheckFailed
	for _, r := range list.Runs {
		ran, err := time.Parse(time.RFC3339, r.Ran)
		if err != nil {
			return err
		}
		if rc.consumer != "" && r.Consumer != rc.consumer {
			continue
		}
		id := runID{Tenant: part.GetTenant(), TenantID: list.Tenant, Consumer: r.Consumer, EventID: r.EventID, Attempt: r.Attempt}
		if old, ok := rc.found[id]; !ok || slices.Index(resultsByCertainty, r.Result) > slices.Index(resultsByCertainty, old.Result) {
			rc.found[id] = unprotectedRun{id, ran, r.Result}
		}
	}
	return nil
}

// sorted returns the runs in the time range. An unreported run leaves no record, so only the whole
// list shows that its event had another run.
func (rc *runCollector) sorted() []unprotectedRun {
	attempts := map[runID]int{}
	for id := range rc.found {
		attempts[id.event()]++
	}
	all := []unprotectedRun{}
	for id, run := range rc.found {
		if run.Result == claim.RunUnknown.String() && attempts[id.event()] > 1 {
			run.Result = claim.MayRunTwice.String()
		}
		if (rc.from == nil || !run.Ran.Before(rc.from.AsTime())) && (rc.until == nil || run.Ran.Before(rc.until.AsTime())) {
			all = append(all, run)
		}
	}
	slices.SortFunc(all, func(a, b unprotectedRun) int {
		return cmp.Or(a.Ran.Compare(b.Ran), cmp.Compare(a.EventID, b.EventID), cmp.Compare(a.Attempt, b.Attempt))
	})
	return all
}

func printRuns(w io.Writer, runs []unprotectedRun) {
	output.Row(w, "TIME", "TENANT", "CONSUMER", "EVENT ID", "ATTEMPT", "RESULT")
	for i := range runs {
		r := &runs[i]
		output.Row(w, r.Ran.Format(time.RFC3339), output.Plain(cmp.Or(r.Tenant, fmt.Sprint(r.TenantID))), output.Plain(r.Consumer),
			output.Plain(r.EventID), output.Plain(r.Attempt), output.Plain(r.Result))
	}
}
