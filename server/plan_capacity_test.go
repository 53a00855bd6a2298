package server_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/capacity"
)

// PlanCapacity sizes an installation from a demand and a performance measurement. The RPC must
// return what capacity.Of computes. The measurement is the built-in reference, or one that the
// client supplies. Invalid requests name their field.
func TestPlanCapacityMatchesTheCapacityModel(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	c := r.planClient("read only")
	req := &warifuv1.PlanCapacityRequest{
		PeakPerSecond: 20_000, PeakFactor: 4, Duplicates: proto.Float64(0.2), Retention: durationpb.New(14 * 24 * time.Hour), SweepGrace: durationpb.New(2 * time.Hour),
		Store: warifuv1.PlanStore_PLAN_STORE_POSTGRESQL, ResultBytes: proto.Float64(100), RecordBytes: 300, Copies: 2, Overhead: 2, FalsePositives: 0.02,
		VcpusPerReplica: 8, Utilisation: 0.5, Spare: proto.Uint32(2), TripTime: durationpb.New(time.Millisecond), VcpusPerNode: 16, Clients: 12,
	}
	duplicates, result, spare := 0.2, 100.0, 2
	want, err := capacity.Of(capacity.Demand{
		Peak: 20_000, PeakFactor: 4, Duplicates: &duplicates, Retention: 14 * 24 * time.Hour, SweepGrace: 2 * time.Hour, Store: capacity.StorePostgreSQL,
		ResultBytes: &result, RecordBytes: 300, Copies: 2, Overhead: 2, FalsePositives: 0.02, VCPUsPerReplica: 8, Utilisation: 0.5, Spare: &spare,
		TripTime: time.Millisecond, VCPUsPerNode: 16, Clients: 12,
	}, capacity.Reference())
	if err != nil {
		t.Fatal(err)
	}
	supplied, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	for _, measurement := range [][]byte{nil, supplied} {
		req.Measurement = measurement
		got, err := c.PlanCapacity(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		if got.GetReference() != (measurement == nil) || got.GetMeasured() != want.From.About || len(got.GetDoubts()) != len(want.From.Doubts) ||
			len(got.GetWarnings()) != len(want.Warnings) || len(got.GetSummary()) != len(want.Summary()) || len(got.GetSections()) != len(want.Sections) {
			t.Fatalf("plan = %v, want the source, warnings and sections of %+v", got, want)
		}
		for i, s := range want.Sections {
			for j, f := range s.Figures {
				g := got.GetSections()[i].GetFigures()[j]
				if got.GetSections()[i].GetName() != s.Name || g.GetName() != f.Name || g.GetValue() != f.Value || g.GetBasis() != string(f.Basis) || g.GetWhy() != f.Why ||
					g.GetUnit() != string(f.Unit) || g.GetAmount() != capacity.Amount(f.Value, string(f.Unit)) || g.GetSource() != f.Source {
					t.Errorf("figure = %v, want %+v", g, f)
				}
			}
		}
	}
	for _, row := range []struct {
		m     *warifuv1.PlanCapacityRequest
		field string
	}{
		{&warifuv1.PlanCapacityRequest{Retention: durationpb.New(time.Hour)}, "peak_per_second"},
		{&warifuv1.PlanCapacityRequest{PeakPerSecond: 5}, "retention"},
		{&warifuv1.PlanCapacityRequest{PeakPerSecond: 5, Retention: durationpb.New(time.Hour), Spare: proto.Uint32(1)}, "spare"},
		{&warifuv1.PlanCapacityRequest{PeakPerSecond: 5, Retention: durationpb.New(time.Hour), Measurement: []byte("{}")}, "measurement"},
		{&warifuv1.PlanCapacityRequest{PeakPerSecond: 5, Retention: durationpb.New(time.Hour), Measurement: []byte(strings.Repeat(" ", capacity.MeasurementBytesMax+1))}, "measurement"},
	} {
		_, err := c.PlanCapacity(t.Context(), row.m)
		if errorInfo(t, err).GetField() != row.field {
			t.Errorf("%v: error = %v, want an invalid %s", row.m, err, row.field)
		}
	}
}
