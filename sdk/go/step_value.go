package warifu

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// finishedStep returns the report of a step's value. The effect has happened, so it does so even with an error.
func finishedStep(name string, value any) (progress.Step, error) {
	body, err := encodeJSON(value)
	return finishedWith(name, body, err), err
}

func finishedWith(name string, body []byte, unencodable error) progress.Step {
	report := progress.Step{Name: name, Status: progress.Finished, Result: body}
	if unencodable != nil || len(body) > resultBytesMax {
		return report.WithoutResult()
	}
	return report
}

// stepValue decodes a step's result. It refuses one that T would change without an error from the decoder.
func stepValue[T any](name string, stored *Stored) (value T, err error) {
	if unreadable, ok := errors.AsType[*ResultError](stored.decode(&value)); ok {
		err = unreadable.cause
	} else if again, unencodable := encodeJSON(value); unencodable == nil && !bytes.Equal(again, stored.Body) {
		err = checkSameValue(parseJSON(stored.Body), parseJSON(again))
	}
	if err != nil {
		return *new(T), noStepResult(name, stored, err)
	}
	return value, nil
}

func parseJSON(valid []byte) (value any) {
	d := json.NewDecoder(bytes.NewReader(valid))
	d.UseNumber()
	_ = d.Decode(&value)
	return value
}

// exactDigits is the length of the longest integers that a float64 always keeps.
const exactDigits = 15

// checkSameValue allows for the fields that a deploy has added or removed, and for another SDK's way to write numbers.
func checkSameValue(stored, decoded any) error {
	switch stored := stored.(type) {
	case json.Number:
		if n, ok := decoded.(json.Number); ok && n != stored && len(stored) > exactDigits && !strings.ContainsAny(string(stored), ".eE") {
			return errors.New("its type rounds a large integer; use an int64 instead of any or float64")
		}
	case []any:
		list, _ := decoded.([]any)
		for i := range min(len(stored), len(list)) {
			if err := checkSameValue(stored[i], list[i]); err != nil {
				return err
			}
		}
	case map[string]any:
		fields, _ := decoded.(map[string]any)
		return checkSameFields(stored, fields)
	}
	return nil
}

func checkSameFields(stored, decoded map[string]any) error {
	folded := make(map[string]any, len(decoded)) // the decoder ignores case
	for name, value := range decoded {
		folded[strings.ToLower(name)] = value
	}
	related := len(stored) == 0 || len(decoded) == 0
	for name, value := range stored {
		other, ok := decoded[name]
		if !ok {
			other, ok = folded[strings.ToLower(name)]
		}
		if err := checkSameValue(value, other); err != nil {
			return err
		}
		related = related || ok
	}
	if !related {
		return errors.New("its type has none of the saved fields")
	}
	return nil
}

// noStepResult is retryable, because every effect so far is known.
func noStepResult(name string, stored *Stored, cause error) error {
	return stepRefusal(scopeError[error](&ResultError{Stored: *stored, Step: name, cause: cause}, false))
}
