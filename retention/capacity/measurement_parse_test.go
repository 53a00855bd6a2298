//go:build !race

package capacity_test

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/retention/capacity"
)

// Reference is the measurement that is built into the binary.
func TestReferenceMeasurementIsCompleteAndPlansOneServer(t *testing.T) {
	t.Parallel()
	m := capacity.Reference()
	if m.Store != capacity.StoreEmbedded || !strings.Contains(m.About, "calibrate") || m.Knee == 0 || m.Growth == nil || len(m.Doubts) == 0 {
		t.Errorf("reference = %+v, want an embedded store, a description, a knee, growth and caveats", m)
	}
	p, err := capacity.Of(capacity.Demand{Peak: 20_000, Retention: 14 * 24 * time.Hour}, m)
	if err != nil || p.Replicas != 1 {
		t.Fatalf("plan = %+v, %v; want 1 server", p, err)
	}
	for _, clients := range []int{1, 100, 10_000} {
		q := mustPlan(t, capacity.Demand{Peak: 20_000, Clients: clients, Retention: time.Hour}, m)
		if q.Replicas != 1 || clients == 1 && q.VCPUs > p.VCPUs {
			t.Errorf("%d clients: plan = %v, want 1 server, and for one client no more vCPUs than without batching", clients, q.Summary())
		}
	}
}

// The knee is the saturation rate: either measured, or only a lower bound. In both cases the plan
// shows a figure of 1,000/s, under a different name.
func TestReadMeasurementKeepsWhetherTheKneeIsALowerBound(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ field, figure string }{
		{`,"knee_lower_bound":true`, "knee_lower_bound"},
		{`,"knee_lower_bound":false`, "knee_measured"},
	} {
		text := `{"points":[{"rate":1000,"calls":1000,"server_cpu":0.1}],"levels":[{"rate":1000}],"rate_most":1000,"cores":2,"knee":1000` + c.field + "}"
		for range 2 { // the second round reads the plan that the first one wrote
			m, err := capacity.ReadMeasurement([]byte(text))
			if err != nil {
				t.Fatal(err)
			}
			p := mustPlan(t, capacity.Demand{Peak: 5000, Retention: time.Hour}, m)
			if figuresByName(p)[c.figure].Value != 1000 || (p.VCPUs == 4) != (c.figure == "knee_lower_bound") {
				t.Errorf("%q: %v vCPU, figure %+v; want %s = 1000, and 4 vCPU only for a lower bound",
					c.field, p.VCPUs, figuresByName(p)[c.figure], c.figure)
			}
			written, err := json.Marshal(p)
			if err != nil {
				t.Fatal(err)
			}
			text = string(written)
		}
	}
}

// The input can be a whole plan, or only its measurement.
func TestSavedMeasurementGivesTheSamePlanAndInvalidOnesAreRejected(t *testing.T) {
	t.Parallel()
	for _, store := range stores {
		d := capacity.Demand{Peak: 5000, Clients: 1, Retention: 48 * time.Hour}
		want, err := capacity.Of(d, sampleMeasurement(store))
		if err != nil {
			t.Fatal(err)
		}
		text, err := json.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}
		alone, err := json.Marshal(want.From)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range [][]byte{text, alone} {
			m, err := capacity.ReadMeasurement(text)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := capacity.Of(d, m); err != nil || !reflect.DeepEqual(got.Sections, want.Sections) || !reflect.DeepEqual(got.Warnings, want.Warnings) {
				t.Errorf("%s: the plan from the saved measurement differs, error %v", store, err)
			}
		}
	}
	for _, text := range []string{
		"", "5", "[]", "{}", `{"from": {}}`, `{"points": [{}], "levels": [{"rate": -1}]}`, `{"points": [{"rate": 1e300}], "levels": [{"rate": 1}]}`,
		`{"points": [{"rate": 1}], "levels": [{"rate": 1}], "about": "` + strings.Repeat("x", 501) + `"}`,
		`{"points": [{"rate": 1}], "levels": [{"rate": 1}], "doubts": ["` + strings.Repeat("x", 501) + `"]}`,
		`{"points": [{"rate": 1}], "levels": [{"rate": 1}], "growth": {"line": {"slope": -1}}}`,
		"{" + strings.Repeat(" ", capacity.MeasurementBytesMax) + "}",
	} {
		if _, err := capacity.ReadMeasurement([]byte(text)); !errors.Is(err, capacity.ErrMeasurement) {
			t.Errorf("ReadMeasurement(%.60q) = %v, want ErrMeasurement", text, err)
		}
	}
}

// No input causes a panic, and every resulting plan can be encoded and summarized.
func FuzzMeasurement(f *testing.F) {
	for _, store := range stores {
		text, err := json.Marshal(sampleMeasurement(store))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text, 10_000.0, 4.0)
	}
	f.Add([]byte(`{"points":[{"rate":1}],"levels":[{"rate":0}],"growth":{"line":{"residuals":[1]},"settled":true}}`), 1.0, 0.5)
	f.Fuzz(func(t *testing.T, text []byte, peak, cpus float64) {
		m, err := capacity.ReadMeasurement(text)
		if err != nil {
			return
		}
		for _, store := range append(stores, "") {
			p, err := capacity.Of(capacity.Demand{Peak: peak, Clients: 1, VCPUsPerReplica: cpus, Retention: time.Hour, Store: store}, m)
			if err != nil {
				continue
			}
			if _, err := json.Marshal(p); err != nil {
				t.Fatal(err)
			}
			p.Summary()
		}
	})
}
