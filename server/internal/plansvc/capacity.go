package plansvc

import (
	"context"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/server/fault"
)

// capacityFields maps setting names of package capacity to request fields, where they differ.
var capacityFields = map[string]string{"peak": "peak_per_second", "from": "measurement"}

var planStores = map[warifuv1.PlanStore]string{
	warifuv1.PlanStore_PLAN_STORE_EMBEDDED: capacity.StoreEmbedded, warifuv1.PlanStore_PLAN_STORE_POSTGRESQL: capacity.StorePostgreSQL,
	warifuv1.PlanStore_PLAN_STORE_COCKROACHDB: capacity.StoreCockroachDB,
}

// PlanCapacity estimates the resources needed for a workload.
func (*Service) PlanCapacity(_ context.Context, m *warifuv1.PlanCapacityRequest) (*warifuv1.PlanCapacityResponse, error) {
	measured, given := capacity.Reference(), len(m.GetMeasurement()) > 0
	if given {
		var err error
		if measured, err = capacity.ReadMeasurement(m.GetMeasurement()); err != nil {
			return nil, fault.InvalidBecause("measurement", err.Error())
		}
	}
	p, err := capacity.Of(capacityDemand(m), measured)
	if err != nil {
		invalid := planError(err, "")
		for i := range invalid.Settings {
			if name, other := capacityFields[invalid.Settings[i].Field]; other {
				invalid.Settings[i].Field = name
			}
		}
		if len(invalid.Settings) == 0 {
			return nil, err
		}
		return nil, planFault(invalid)
	}
	return capacityMessage(p, !given), nil
}

func capacityDemand(m *warifuv1.PlanCapacityRequest) capacity.Demand {
	d := capacity.Demand{
		Peak: m.GetPeakPerSecond(), PeakFactor: m.GetPeakFactor(), Duplicates: m.Duplicates, Retention: m.GetRetention().AsDuration(),
		SweepGrace: m.GetSweepGrace().AsDuration(), Store: planStores[m.GetStore()], ResultBytes: m.ResultBytes, RecordBytes: m.GetRecordBytes(),
		Copies: int(m.GetCopies()), Overhead: m.GetOverhead(), FalsePositives: m.GetFalsePositives(), VCPUsPerReplica: m.GetVcpusPerReplica(),
		Utilisation: m.GetUtilisation(), TripTime: m.GetTripTime().AsDuration(), VCPUsPerNode: int(m.GetVcpusPerNode()),
		Clients: int(m.GetClients()),
	}
	if m.Spare != nil {
		d.Spare = new(int(m.GetSpare()))
	}
	return d
}

func capacityMessage(p *capacity.Plan, reference bool) *warifuv1.PlanCapacityResponse {
	res := &warifuv1.PlanCapacityResponse{Warnings: p.Warnings, Measured: p.From.About, Doubts: p.From.Doubts, Reference: reference}
	for _, line := range p.Summary() {
		res.Summary = append(res.Summary, &warifuv1.PlanLine{Name: line[0], Amount: line[1]})
	}
	for _, s := range p.Sections {
		section := &warifuv1.PlanSection{Name: s.Name}
		for _, f := range s.Figures {
			section.Figures = append(section.Figures, &warifuv1.CapacityFigure{
				Name: f.Name, Value: f.Value, Unit: string(f.Unit), Amount: capacity.Amount(f.Value, string(f.Unit)), Basis: string(f.Basis), Why: f.Why, Source: f.Source,
			})
		}
		res.Sections = append(res.Sections, section)
	}
	return res
}
