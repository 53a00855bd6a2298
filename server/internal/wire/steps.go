package wire

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

var (
	limitStepName  = fmt.Sprintf("1-%d bytes of UTF-8 without control characters", claim.StepNameBytesMax)
	limitStepCount = fmt.Sprintf("at most %d for one event", claim.StepsMax)

	stepStatuses = [...]warifuv1.StepStatus{
		claim.StepStarted: warifuv1.StepStatus_STEP_STATUS_STARTED, claim.StepFinished: warifuv1.StepStatus_STEP_STATUS_FINISHED,
		claim.StepNoEffect: warifuv1.StepStatus_STEP_STATUS_NO_EFFECT,
	}
	stepSources = [...]warifuv1.StepSource{
		claim.ByWorker: warifuv1.StepSource_STEP_SOURCE_WORKER, claim.ByLookup: warifuv1.StepSource_STEP_SOURCE_LOOKUP,
		claim.ByOperator: warifuv1.StepSource_STEP_SOURCE_OPERATOR,
	}
)

// TooManySteps is the error for a field that would give an event more steps than it may have.
func TooManySteps(field string) *fault.Fault { return fault.Invalid(field, limitStepCount) }

// CheckStepName validates the name of a step.
func CheckStepName(field, name string) *fault.Fault {
	if name == "" || len(name) > claim.StepNameBytesMax || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return fault.Invalid(field, limitStepName)
	}
	return nil
}

func (v *Validator) stepChange(ms []*warifuv1.StepReport, source claim.StepSource, field string) (*claim.StepChange, *fault.Fault) {
	if len(ms) > claim.StepsMax {
		return nil, TooManySteps(field)
	}
	c := &claim.StepChange{Reports: make([]claim.StepReport, len(ms)), Source: source, At: v.Now, ResultBytesMax: v.consumer.Policy.ResultBytesMax}
	for i, m := range ms {
		f := checkStepReport(m, source, &c.Reports[i])
		if f == nil && slices.ContainsFunc(c.Reports[:i], func(r claim.StepReport) bool { return r.Name == m.GetName() }) {
			f = fault.Invalid("name", "unique within the list")
		}
		if f != nil {
			return nil, f.Within(fmt.Sprintf("%s[%d]", field, i))
		}
	}
	return c, nil
}

func checkStepReport(m *warifuv1.StepReport, source claim.StepSource, r *claim.StepReport) *fault.Fault {
	if f := CheckStepName("name", m.GetName()); f != nil {
		return f
	}
	status := slices.Index(stepStatuses[:], m.GetStatus())
	*r = claim.StepReport{Name: m.GetName(), Status: claim.StepStatus(max(status, 0)), Number: m.GetNumber(), Result: m.GetResult()} //nolint:gosec // a small index
	omitted := m.GetResultOmitted()
	switch {
	case status <= 0:
		return fault.Invalid("status", "STARTED, FINISHED or NO_EFFECT")
	case r.Status == claim.StepStarted && source != claim.ByWorker:
		return fault.Invalid("status", "FINISHED or NO_EFFECT")
	case r.Status != claim.StepFinished && source == claim.ByWorker && r.Number == 0:
		return fault.Invalid("number", "the step's number in the grant, plus 1")
	case r.Status != claim.StepFinished && (len(r.Result) > 0 || omitted != 0):
		return fault.Invalid("result", "empty unless the status is FINISHED")
	case omitted == 0:
		return nil
	case omitted != warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE:
		return fault.Invalid("result_omitted", limitOmitted)
	case len(r.Result) > 0:
		return fault.Invalid("result", limitOmittedBody)
	}
	r.Omitted = claim.TooLarge
	return nil
}

func stepsOf(steps []claim.StepRecord) []*warifuv1.Step {
	if len(steps) == 0 {
		return nil
	}
	out := make([]*warifuv1.Step, len(steps))
	for i := range steps {
		s := &steps[i]
		out[i] = &warifuv1.Step{
			Name: s.Name, Status: Enum(stepStatuses[:], s.Status), Number: s.Number, Result: s.Result,
			ResultOmitted: Enum(omissions[:], s.Omitted), SavedAt: timestamp(s.At), Source: Enum(stepSources[:], s.Source),
		}
	}
	return out
}
