package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/breaker"
	"github.com/warifu/warifu/server/overload"
)

// overloadGauges show what the limiter does with calls: room is what they need
// before their body is read, a slot what they need before the store is asked.
func overloadGauges() []gauge {
	out := []gauge{
		level("warifu_rpc_in_flight", "Calls that have room.", func(s *snapshot) float64 { return float64(s.src.Limiter.InFlight()) }),
		level("warifu_rpc_slots", "Calls that may ask the store at once: fewer when it is slow.", func(s *snapshot) float64 { return float64(s.src.Limiter.Limit()) }),
		level("warifu_rpc_slots_used", "Calls that ask the store now.", func(s *snapshot) float64 { return float64(s.src.Limiter.Working()) }),
		counter("warifu_rpc_slot_wait_seconds_total", "How long calls have waited for slots, all together.", func(s *snapshot) float64 { return s.src.Limiter.WaitSeconds() }),
		counter("warifu_breaker_opened_total", "How often the store was found to answer nobody.", func(s *snapshot) float64 { return float64(s.src.Breaker.Opened()) }),
		counter("warifu_breaker_refused_claims_total", "Claims that were not asked of the store because it was away; the failure policy answered them.", func(s *snapshot) float64 { return float64(s.src.Breaker.Refused()) }),
		counter("warifu_auth_throttled_total", "Calls without a valid key that were told to stop: their address had sent too many.", func(s *snapshot) float64 { return float64(s.src.Throttle.Refused()) }),
	}
	for state := range breaker.State(breaker.States) {
		out = append(out, labelled("warifu_breaker_state", "1 for the state that the breaker before the store is in: open while the store is away, half open while a claim tries whether it is back.",
			prometheus.Labels{"state": state.String()}, prometheus.GaugeValue, func(s *snapshot) float64 { return flag(s.src.Breaker.State() == state) }))
	}
	for class := range overload.Class(overload.Classes) {
		labels := prometheus.Labels{"class": class.String()}
		out = append(out,
			labelled("warifu_rpc_shed_total", "Calls refused because too many were in flight; nothing was asked of the store.", labels, prometheus.CounterValue,
				func(s *snapshot) float64 { return float64(s.src.Limiter.ShedOf(class)) }),
			labelled("warifu_rpc_admitted_total", "Calls that were given a slot.", labels, prometheus.CounterValue,
				func(s *snapshot) float64 { return float64(s.src.Limiter.Admitted(class)) }),
			labelled("warifu_rpc_queued", "Calls that wait for a slot.", labels, prometheus.GaugeValue,
				func(s *snapshot) float64 { return float64(s.src.Limiter.Queued(class)) }),
		)
	}
	return out
}
