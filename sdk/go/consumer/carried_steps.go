package consumer

import (
	"encoding/base64"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// A parked copy carries a failed run's unconfirmed steps with its report. sdk/vectors/README.md defines the fields.

const (
	stepField    = "step."
	stepResult   = "result."
	stepOmitted  = "omitted"
	stepNoEffect = "none."
)

func encodeSteps(steps []progress.Step, withResults bool) string {
	var text strings.Builder
	for _, s := range steps {
		text.WriteString("&" + stepField + url.QueryEscape(s.Name) + "=")
		switch {
		case s.Status == progress.NoEffect:
			text.WriteString(stepNoEffect + strconv.FormatUint(uint64(s.Number), 10))
		case s.Omitted == 0 && withResults:
			text.WriteString(stepResult + base64.RawURLEncoding.EncodeToString(s.Result))
		default:
			text.WriteString(stepOmitted)
		}
	}
	return text.String()
}

// decodeSteps skips invalid fields.
func decodeSteps(fields url.Values) (steps []progress.Step) {
	for _, field := range slices.Sorted(maps.Keys(fields)) {
		if name, ok := strings.CutPrefix(field, stepField); ok {
			if step, ok := decodeStep(name, fields.Get(field)); ok {
				steps = append(steps, step)
			}
		}
	}
	return steps
}

func decodeStep(name, value string) (progress.Step, bool) {
	if text, ok := strings.CutPrefix(value, stepNoEffect); ok {
		number, err := strconv.ParseUint(text, 10, 32)
		return progress.Step{Name: name, Status: progress.NoEffect, Number: uint32(number)}, err == nil && number > 0
	}
	step := progress.Step{Name: name, Status: progress.Finished}
	if text, ok := strings.CutPrefix(value, stepResult); ok {
		var err error
		step.Result, err = base64.RawURLEncoding.DecodeString(text)
		return step, err == nil
	}
	return step.WithoutResult(), value == stepOmitted
}
