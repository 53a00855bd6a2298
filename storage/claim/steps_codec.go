package claim

import (
	"encoding/binary"
	"slices"
)

// Record.Steps is a format number, and then for each step:
//
//	name | status + 16 × source | number | size | time since the previous step's
//
// Record.StepResults is a list of results, so that a store can append one without reading the others:
//
//	name | omission + 128 if it is encrypted | body
//
// Numbers are signed varints. A name or a body follows its length, which is an unsigned varint.

const (
	stepsFormat  = 1
	sourceFactor = 16
	sealedFlag   = 128
	// stepBytesUsual sizes buffers.
	stepBytesUsual = 16
	// resultOverheadUsual is about what a name and encryption add to a result.
	resultOverheadUsual = 48
)

func encodeSteps(steps []StepRecord) []byte {
	b := append(make([]byte, 0, stepBytesUsual*(len(steps)+1)), stepsFormat)
	var previous Time
	for i := range steps {
		s := &steps[i]
		b = appendText(b, s.Name)
		for _, n := range [...]int64{int64(s.Status) + sourceFactor*int64(s.Source), int64(s.Number), int64(s.Size), int64(s.At - previous)} {
			b = binary.AppendVarint(b, n)
		}
		previous = s.At
	}
	return b
}

// DecodeSteps reads Record.Steps, up to any part that is unreadable.
func DecodeSteps(b []byte) []StepRecord {
	if len(b) == 0 || b[0] != stepsFormat {
		return nil
	}
	text := string(b) // the names share one allocation
	steps := make([]StepRecord, 0, len(b)/(stepBytesUsual-4)+1)
	var previous Time
	for d := (historyReader{rest: b[1:]}); len(d.rest) > 0; {
		name := d.field()
		end := len(b) - len(d.rest)
		kind, number, size, at := d.varint(), d.varint(), d.varint(), previous+Time(d.varint())
		if d.bad {
			break
		}
		steps, previous = append(steps, StepRecord{
			Name: text[end-len(name) : end], Status: StepStatus(kind % sourceFactor), Source: StepSource(kind / sourceFactor), //nolint:gosec // written from these types
			Number: uint32(number), Size: int(size), At: at, //nolint:gosec // as above
		}), at
	}
	return steps
}

// StepResult is one entry of Record.StepResults.
type StepResult struct {
	Name    string
	Body    []byte
	Omitted Omission
	Sealed  bool // Body is encrypted
}

// Append appends the stored form of r.
func (r StepResult) Append(b []byte) []byte {
	form := int64(r.Omitted)
	if r.Sealed {
		form += sealedFlag
	}
	b = slices.Grow(b, len(r.Name)+len(r.Body)+stepBytesUsual)
	b = binary.AppendVarint(appendText(b, r.Name), form)
	return append(binary.AppendUvarint(b, uint64(len(r.Body))), r.Body...)
}

// DecodeStepResults reads Record.StepResults, up to any part that is unreadable. The bodies point into b.
func DecodeStepResults(b []byte) (results []StepResult) {
	for d := (historyReader{rest: b}); len(d.rest) > 0; {
		name, form, body := d.text(), d.varint(), d.field()
		if d.bad {
			break
		}
		results = append(results, StepResult{
			Name: name, Body: slices.Clip(body), Omitted: Omission(form % sealedFlag), Sealed: form >= sealedFlag, //nolint:gosec // written from this type
		})
	}
	return results
}
