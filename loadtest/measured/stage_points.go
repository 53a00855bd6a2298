package measured

import (
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/capacity/model"
)

func levelOf(s *report.Stage, all *report.Stream) capacity.Level {
	c, n := &s.Costs, float64(all.Answered)
	l := capacity.Level{
		Rate: s.Achieved(), Calls: c.RPCs / n, P50: all.Intended.Quantile(0.5),
		Trips: c.Trips / n, Written: c.Written / n, NetworkIn: c.NetworkIn / n, NetworkOut: c.NetworkOut / n,
	}
	if c.Trips > 0 {
		l.TripTime = time.Duration(min(c.TripSeconds/c.Trips, time.Hour.Seconds()) * float64(time.Second))
	}
	return l
}

// windowsPerStage is how many data points each load test stage contributes to the capacity model.
// With several points, the model's regression can estimate its own error.
const windowsPerStage = 3

// stagePoints splits a stage into time windows, bounded by scrapes of the server's metrics, and
// returns a data point for each. With too few scrapes, it returns one point for the whole stage.
// Point.Calls counts both claim and completion RPCs.
func stagePoints(s *report.Stage, all *report.Stream, usage []report.Usage) []model.Point {
	var within []report.Usage
	end := s.From + time.Duration(s.Seconds*float64(time.Second))
	for _, u := range usage {
		if u.At >= s.From && u.At <= end {
			within = append(within, u)
		}
	}
	whole := model.Point{
		Stage: s.Name, Offered: s.Offered(), Rate: float64(all.Answered) / s.Seconds,
		P50: all.Intended.Quantile(0.5), P99: all.Intended.Quantile(0.99),
		ServerCPU: s.Costs.ServerCPU / s.Seconds, GeneratorCPU: s.Costs.GeneratorCPU / s.Seconds,
		Calls: s.Costs.RPCs / s.Seconds, Syncs: s.Costs.Trips / s.Seconds, DatabaseCPU: s.Costs.DatabaseCPU / s.Seconds,
	}
	if len(within) < windowsPerStage+1 {
		if s.Costs.ServerCPU <= 0 {
			return nil
		}
		return []model.Point{whole}
	}
	var points []model.Point
	for i := range windowsPerStage {
		a, b := within[i*(len(within)-1)/windowsPerStage], within[(i+1)*(len(within)-1)/windowsPerStage]
		took := (b.At - a.At).Seconds()
		if took <= 0 || b.CPU < a.CPU || b.Answered <= a.Answered { // the server restarted or made no progress
			continue
		}
		p := whole
		p.Rate, p.ServerCPU = float64(b.Answered-a.Answered)/took, (b.CPU-a.CPU)/took
		p.Calls, p.Syncs = max(0, b.RPCs-a.RPCs)/took, max(0, b.Trips-a.Trips)/took
		points = append(points, p)
	}
	return points
}

// stageClients returns the values of model.Point's Clients and Streams for a stage.
func stageClients(s *report.Stage, r *report.Report) (clients int, streams bool) {
	running := 0
	for i := range r.Scenario.Streams {
		st := &r.Scenario.Streams[i]
		if !st.RunsIn(s.Name) {
			continue
		}
		running++
		if st.Call == scenario.CallSDK || st.Call == scenario.CallDo {
			clients = max(1, st.Clients) * max(1, r.Generator.Processes)
		}
		streams = streams || st.Clients > 0 && s.Costs.RPCs/s.Seconds >= capacity.StreamCallsMin*float64(clients)
	}
	if running > 1 { // the server's call count does not tell the streams apart
		clients = 0
	}
	return clients, streams
}
