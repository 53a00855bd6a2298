package admincmd

import (
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/retention/window"
)

// printProgress prints the rows of a record's failure, crashes and next run, if it has any.
func printProgress(w io.Writer, r *warifuv1.ClaimRecord) {
	if r.GetFailed() {
		output.Row(w, "failed", "yes; the lease is left to expire")
	}
	if n := r.GetProgress().GetCrashes(); n > 0 {
		output.Row(w, "crashes", strconv.FormatUint(uint64(n), 10))
	}
	if next := nextRun(r); next != "" {
		output.Row(w, "next run", next)
	}
}

// progressText says the same in one line, which may be empty.
func progressText(r *warifuv1.ClaimRecord) string {
	var parts []string
	if r.GetFailed() {
		parts = append(parts, "failed")
	}
	if n := r.GetProgress().GetCrashes(); n > 0 {
		parts = append(parts, format.Plural(int64(n), "crash", "crashes"))
	}
	parts = append(parts, labelled("next run:", nextRun(r)), stepsText(r))
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
}

// nextRun returns "" unless a schedule holds the event back. No schedule applies to an event that is or will be in doubt.
func nextRun(r *warifuv1.ClaimRecord) string {
	held := r.GetOnLeaseLoss() == warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD || len(stepNames(r, stepOpen)) > 0
	switch p := r.GetProgress(); {
	case r.GetState() == warifuv1.State_STATE_IN_DOUBT, r.GetFailed() && held:
		return ""
	case p.GetGivenUp():
		return "none (given up)"
	case p.GetDueIn() != nil:
		return "in " + window.Text(max(p.GetDueIn().AsDuration().Round(time.Second), time.Second))
	}
	return ""
}
