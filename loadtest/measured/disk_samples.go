package measured

import (
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/retention/capacity/model"
)

const (
	// compactionDrop is the fraction by which a store must shrink to count as compacted.
	compactionDrop = 0.1
	// flushGrowth is the fraction by which it must then grow to count as flushed again.
	flushGrowth = 0.001
)

// diskSamples returns the store's size over the run, without its log.
//
// The embedded store compresses records only when it compacts them, so its size is a sawtooth, and
// an idle store can be anywhere on a tooth. Only the samples that follow compactions lie on a line.
// They replace the idle samples as the settled ones if the run has at least two.
func diskSamples(r *report.Report) (samples []model.Sample, compacted bool) {
	samples = appendSamples(nil, r.Usage, false)
	var troughs []int
	for i := 1; i < len(samples); i++ {
		if samples[i].Bytes >= (1-compactionDrop)*samples[i-1].Bytes {
			continue
		}
		// Just before the next flush, about the same number of records is always still in memory.
		for limit := (1 + flushGrowth) * samples[i].Bytes; i+1 < len(samples) && samples[i+1].Bytes <= limit; {
			i++
		}
		troughs = append(troughs, i)
	}
	if len(troughs) < 2 {
		return appendSamples(samples, r.Settled, true), false
	}
	for _, i := range troughs {
		samples[i].Settled = true
	}
	return samples, true
}

func appendSamples(samples []model.Sample, usage []report.Usage, settled bool) []model.Sample {
	for _, u := range usage {
		if u.Records > 0 && u.Disk > u.Log {
			samples = append(samples, model.Sample{Keys: u.Records, Bytes: u.Disk - u.Log, Settled: settled})
		}
	}
	return samples
}
