package capacity

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/warifu/warifu/retention/capacity/model"
)

//go:embed reference.json
var referenceFile []byte

// Limits on a user-supplied measurement.
const (
	MeasurementBytesMax = 256 << 10
	measuredPointsMax   = 1000
	measuredTextMax     = 500
	measuredNumberMax   = 1e15
)

// ErrMeasurement means that the input is not a valid measurement.
var ErrMeasurement = errors.New("not a valid measurement; use the output of `warifu plan capacity --from report.json -o json`")

// Reference returns a built-in measurement from the "calibrate" load test on the embedded store. It
// is only an example, so measure your own hardware for a real capacity plan.
func Reference() *Measurement {
	m, err := ReadMeasurement(referenceFile)
	if err != nil {
		panic(fmt.Sprintf("capacity: the reference: %v", err)) // the file is embedded and tested
	}
	return m
}

// ReadMeasurement parses a JSON measurement, or extracts it from a JSON plan. Its errors wrap
// ErrMeasurement.
func ReadMeasurement(text []byte) (*Measurement, error) {
	if len(text) > MeasurementBytesMax {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit of %d", ErrMeasurement, len(text), MeasurementBytesMax)
	}
	var plan struct {
		From json.RawMessage `json:"from"`
	}
	m := &Measurement{}
	err := json.Unmarshal(text, &plan)
	if err == nil && plan.From != nil {
		text = plan.From
	}
	if err == nil {
		err = json.Unmarshal(text, m)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMeasurement, err)
	}
	if err := m.check(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMeasurement, err)
	}
	return m, nil
}

func (m *Measurement) check() error {
	if len(m.Points) == 0 || len(m.Levels) == 0 || len(m.Points) > measuredPointsMax || len(m.Levels) > measuredPointsMax {
		return fmt.Errorf("found %d points and %d levels; each count must be within 1-%d", len(m.Points), len(m.Levels), measuredPointsMax)
	}
	if len(m.About) > measuredTextMax || len(m.Store) > measuredTextMax || len(m.Doubts) > measuredTextMax {
		return errors.New("a text field or the list of caveats is too long")
	}
	for _, d := range m.Doubts {
		if len(d) > measuredTextMax {
			return errors.New("a caveat is too long")
		}
	}
	if m.Duplicates < 0 || m.Duplicates > 1 {
		return fmt.Errorf("the duplicate fraction %v is not within 0-1", m.Duplicates)
	}
	numbers := []float64{
		m.RateMost, m.Cores, m.ResultBytes, m.MemoryMost, m.Filter, m.LogMost, m.RecordsMost, m.ClaimsPerCallMax, m.Knee,
	}
	if m.Rest != nil {
		numbers = append(numbers, *m.Rest)
	}
	if g := m.Growth; g != nil {
		numbers = append(numbers, g.Line.Slope, g.Swing, g.KeysMost)
	}
	for i := range m.Levels {
		l := &m.Levels[i]
		numbers = append(numbers, l.Rate, l.Calls, float64(l.P50), l.Trips, float64(l.TripTime), l.Written, l.NetworkIn, l.NetworkOut)
	}
	for _, n := range numbers {
		if !(n >= 0 && n <= measuredNumberMax) {
			return fmt.Errorf("the value %v is out of range", n)
		}
	}
	return model.Check(m.Points)
}
