package admincmd

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/internal/format"
)

const (
	stepOpen     = warifuv1.StepStatus_STEP_STATUS_STARTED
	stepFinished = warifuv1.StepStatus_STEP_STATUS_FINISHED
	// listedStepsMax limits the steps that a row of a list names.
	listedStepsMax = 3
)

// printSteps prints a row for each step, with its result if the response has it.
func printSteps(w io.Writer, indent string, r *warifuv1.ClaimRecord) {
	for _, s := range r.GetSteps() {
		status := lowerWords(output.Enum(s.GetStatus(), "STEP_STATUS_"))
		if s.GetStatus() == stepOpen {
			status = "open, started"
		}
		text := fmt.Sprintf("%s at %s, source: %s", status, output.Time(s.GetSavedAt()), lowerWords(output.Enum(s.GetSource(), "STEP_SOURCE_")))
		if s.GetResultOmitted() != warifuv1.ResultOmitted_RESULT_OMITTED_UNSPECIFIED {
			text += ", result omitted: " + output.Enum(s.GetResultOmitted(), "RESULT_OMITTED_")
		} else if len(s.GetResult()) > 0 {
			text += ", result: " + preview(s.GetResult())
		}
		output.Row(w, indent+"step "+output.Plain(s.GetName()), text)
	}
}

// stepsText sums up the steps of an unfinished record in a few words, which may be none.
func stepsText(r *warifuv1.ClaimRecord) string {
	if r.GetState() == warifuv1.State_STATE_COMPLETED {
		return ""
	}
	var parts []string
	for _, name := range stepNames(r, stepOpen) {
		parts = append(parts, "step "+name+" open")
	}
	if finished := stepNames(r, stepFinished); len(finished) > listedStepsMax {
		parts = append(parts, format.Plural(int64(len(finished)), "step", "steps")+" finished")
	} else if len(finished) > 0 {
		parts = append(parts, "finished: "+strings.Join(finished, ", "))
	}
	return strings.Join(parts, ", ")
}

// stepNames returns the printable names of the steps with a status.
func stepNames(r *warifuv1.ClaimRecord, status warifuv1.StepStatus) (names []string) {
	for _, s := range r.GetSteps() {
		if s.GetStatus() == status {
			names = append(names, output.Plain(s.GetName()))
		}
	}
	return names
}

func findStep(r *warifuv1.ClaimRecord, name string) *warifuv1.Step {
	if i := slices.IndexFunc(r.GetSteps(), func(s *warifuv1.Step) bool { return s.GetName() == name }); i >= 0 {
		return r.GetSteps()[i]
	}
	return nil
}

func bindSkipSteps(cmd *cobra.Command, skip *bool) {
	cmd.Flags().BoolVar(skip, "skip-steps", false, "complete an event although a step is open, so that its remaining steps never run")
}

func (c *claimActionCommand) bindStep(cmd *cobra.Command) {
	switch c.verb.action {
	case warifuv1.BulkAction_BULK_ACTION_COMPLETE:
		cmd.Flags().StringVar(&c.step, "step", "", "resolve only the step with this `name`, or correct its result")
		for _, wholeEvent := range []string{"outcome", "content-type", "metadata", "skip-steps"} {
			cmd.MarkFlagsMutuallyExclusive("step", wholeEvent)
		}
	case warifuv1.BulkAction_BULK_ACTION_RETRY:
		cmd.Flags().StringVar(&c.step, "step", "", "retry only the open step with this `name`")
	case warifuv1.BulkAction_BULK_ACTION_FORGET, warifuv1.BulkAction_BULK_ACTION_UNSPECIFIED:
	}
}

// checkStepFlags keeps an unset shell variable from turning an action on a step into one on the whole event.
func (c *claimActionCommand) checkStepFlags(cmd *cobra.Command) error {
	if cmd.Flags().Changed("step") && c.step == "" {
		return exit.Usagef("--step must not be empty")
	}
	return nil
}

// resolution returns what a resolve or a retry does to the record that the operator has seen.
func (c *claimActionCommand) resolution(rec *warifuv1.ClaimRecord) warifuv1.Resolution {
	retries := c.verb.action == warifuv1.BulkAction_BULK_ACTION_RETRY
	switch {
	case c.step == "" && retries:
		return warifuv1.Resolution_RESOLUTION_RETRY
	case c.step == "":
		return warifuv1.Resolution_RESOLUTION_COMPLETE
	case retries:
		return warifuv1.Resolution_RESOLUTION_RETRY_STEP
	case findStep(rec, c.step).GetStatus() == stepFinished:
		return warifuv1.Resolution_RESOLUTION_CORRECT_STEP
	}
	return warifuv1.Resolution_RESOLUTION_RESOLVE_STEP
}

// checkSteps explains the common refusals before the command asks for confirmation.
func (c *claimActionCommand) checkSteps(rec *warifuv1.ClaimRecord, result *warifuv1.Completion) error {
	open, step := stepNames(rec, stepOpen), findStep(rec, c.step)
	finished := rec.GetState() == warifuv1.State_STATE_COMPLETED || rec.GetState() == warifuv1.State_STATE_FORGOTTEN
	switch {
	case c.step == "" && result != nil && !finished && len(open) > 0 && !c.result.skipSteps:
		return exit.With(exit.Precondition, fmt.Errorf("step %s is open, and completing the event would skip its remaining steps; nothing was changed; "+
			"resolve or retry the step with --step, or pass --skip-steps", open[0]))
	case c.step == "":
		return nil
	case result != nil && !json.Valid(result.GetResult()):
		return exit.Usagef(`--step needs a JSON result, such as --result '"ch_81"', or --result null for a step without one`)
	case finished:
		return exit.With(exit.Conflict, fmt.Errorf("the claim is %s, so its steps cannot change", output.Enum(rec.GetState(), "STATE_")))
	case rec.GetState() == warifuv1.State_STATE_IN_PROGRESS && !rec.GetFailed() && rec.GetLeaseUntil().AsTime().After(c.sys.Now()):
		return exit.With(exit.Conflict, fmt.Errorf("a worker holds the lease until %s, so the event's steps cannot change yet", output.Time(rec.GetLeaseUntil())))
	case step == nil && (result == nil || len(open) > 0):
		return exit.Usagef("the event has no step %s; open steps: %s", output.Plain(c.step), output.OrDash(strings.Join(open, ", ")))
	case result == nil && step.GetStatus() == stepFinished:
		return exit.With(exit.Conflict, fmt.Errorf("step %s has finished, so it cannot run again; 'claims resolve --step' corrects its result", output.Plain(c.step)))
	}
	return nil
}

// printStepConsequences says what the action means for the event's steps.
func (c *claimActionCommand) printStepConsequences(rec *warifuv1.ClaimRecord) {
	switch steps := stepsText(rec); {
	case c.step != "":
		c.printOneStep(rec)
	case steps == "":
	case c.verb.action == warifuv1.BulkAction_BULK_ACTION_COMPLETE:
		c.notef("the event is half done (%s); its remaining steps will never run, but a retry would continue it", steps)
	case c.verb.action == warifuv1.BulkAction_BULK_ACTION_RETRY:
		c.notef("the event is half done (%s); all but its finished steps will run", steps)
	default:
		c.notef("the event is half done (%s); all its steps will run again, even finished ones", steps)
	}
}

func (c *claimActionCommand) notef(text string, args ...any) {
	output.Row(c.sys.Stderr, "- "+fmt.Sprintf(text, args...))
}

func (c *claimActionCommand) printOneStep(rec *warifuv1.ClaimRecord) {
	name := output.Plain(c.step)
	switch step := findStep(rec, c.step); {
	case c.verb.action == warifuv1.BulkAction_BULK_ACTION_RETRY:
		c.notef("step %s will run again; if its effect already happened, it will happen twice", name)
	case step == nil:
		c.notef("the record has no step %s, so it is added as finished; check its spelling, or the real step will run again", name)
	case step.GetStatus() == stepFinished:
		c.notef("step %s has finished; its result is replaced", name)
	default:
		c.notef("step %s will count as finished, and will not run again", name)
	}
	if others := slices.DeleteFunc(stepNames(rec, stepOpen), func(open string) bool { return open == name }); len(others) > 0 {
		c.notef("the claim stays in doubt for its other open steps: %s", strings.Join(others, ", "))
	} else {
		c.notef("the claim is released, and the next delivery runs every step that has not finished")
	}
}
