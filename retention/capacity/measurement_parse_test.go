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

// TestReference: what comes with the program is a measurement that plans are made from,
// and says what it is.
func TestReference(t *testing.T) {
	t.Parallel()
	m := capacity.Reference()
	if m.Store != capacity.StoreEmbedded || !strings.Contains(m.About, "calibrate") || m.Knee == 0 || m.Growth == nil || len(m.Doubts) == 0 {
		t.Errorf("%+v", m)
	}
	p, err := capacity.Of(capacity.Demand{Peak: 20_000, Retention: 14 * 24 * time.Hour}, m)
	if err != nil || p.Replicas != 1 {
		t.Fatalf("%+v, %v", p, err)
	}
	for _, clients := range []int{1, 100, 10_000} {
		q := plan(t, capacity.Demand{Peak: 20_000, Clients: clients, Retention: time.Hour}, m)
		if q.Replicas != 1 || clients == 1 && q.VCPUs > p.VCPUs {
			t.Errorf("%d clients: %v", clients, q.Summary())
		}
	}
}

// TestReadKeepsTheKindOfKnee covers the files that the API accepts, including those of
// the first release, which lack knee_lower_bound.
func TestReadKeepsTheKindOfKnee(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		field, figure string
		doubts        int
	}{
		{`,"knee_lower_bound":true`, "knee_lower_bound", 0},
		{`,"knee_lower_bound":false`, "knee_measured", 0},
		{"", "knee_measured", 1},
	} {
		text := `{"points":[{"rate":1000,"calls":1000,"server_cpu":0.1}],"levels":[{"rate":1000}],"rate_most":1000,"cores":2,"knee":1000` + c.field + "}"
		for range 2 { // the second round reads the plan that the first one wrote
			m, err := capacity.ReadMeasurement([]byte(text))
			if err != nil {
				t.Fatal(err)
			}
			p := plan(t, capacity.Demand{Peak: 5000, Retention: time.Hour}, m)
			if figures(p)[c.figure].Value != 1000 || len(m.Doubts) != c.doubts || (p.VCPUs == 4) != (c.figure == "knee_lower_bound") {
				t.Errorf("%q: %v vCPU, doubts %q, %+v", c.field, p.VCPUs, m.Doubts, figures(p)[c.figure])
			}
			written, err := json.Marshal(p)
			if err != nil {
				t.Fatal(err)
			}
			text = string(written)
		}
	}
}

// TestReadMeasurement: a plan that is made from what was written is the plan itself, and
// what is no measurement is refused.
func TestReadMeasurement(t *testing.T) {
	t.Parallel()
	for _, store := range stores {
		d := capacity.Demand{Peak: 5000, Clients: 1, Retention: 48 * time.Hour}
		want, err := capacity.Of(d, measured(store))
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
				t.Errorf("%s: another plan: %v", store, err)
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
			t.Errorf("%.60q: %v", text, err)
		}
	}
}

// FuzzMeasurement: whatever somebody gives as a measurement, nothing panics, and a plan
// that is made can be told.
func FuzzMeasurement(f *testing.F) {
	for _, store := range stores {
		text, err := json.Marshal(measured(store))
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
