package overview

// Steps is the number of sampling intervals (steps) that are retained.
const Steps = 120

// ring is a circular buffer of the cumulative claim counts at the end of each step.
type ring struct {
	ends [Steps + 1]counts // ends[at] is the latest
	at   int
}

func (r *ring) push(now counts) {
	r.at = (r.at + 1) % len(r.ends)
	r.ends[r.at] = now
}

// idle reports whether the counts are nonzero but did not change in any retained step.
func (r *ring) idle() bool {
	latest := &r.ends[r.at]
	return *latest != counts{} && r.ends[(r.at+1)%len(r.ends)] == *latest
}

// series returns the increase in each step, oldest first.
func (r *ring) series() (all [Steps]counts) {
	for i := range all {
		before, after := &r.ends[(r.at+1+i)%len(r.ends)], &r.ends[(r.at+2+i)%len(r.ends)]
		for d := range after {
			all[i][d] = after[d] - before[d]
		}
	}
	return all
}
