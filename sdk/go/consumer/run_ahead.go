package consumer

// Only the first message of an order key makes attempts, so a batch would have one message of each key. An inbox can
// do better, because it rolls back the later events of a key together with a failed one. Its batch therefore takes
// along the messages that wait behind its own. Each still ends its delivery in its turn, and finds its result ready.

// offer lets a batch take the job along while it waits for its turn.
func (j *job) offer() {
	if batchingOf(j.cfg.Handler) != inboxBatches || !j.state.MayRunAhead() {
		return
	}
	call := &inboxCall{follower: j, event: j.event(), message: new(j.Message), reuse: j.reuse, counts: j.state.MayHaveProgress(j.fresh())}
	call.lane = j.window.laneOf(j)
	j.window.mu.Lock()
	defer j.window.mu.Unlock()
	j.place.offer = call
}

// withdrawOffer ends the wait, and takes over what a batch has found.
func (j *job) withdrawOffer() {
	j.window.mu.Lock()
	defer j.window.mu.Unlock()
	j.ahead, j.alone = j.place.ahead, j.alone || j.place.failedAhead
	j.place.offer, j.place.ahead = nil, nil
}

// countWithFollowers counts the jobs, which may be nil, and those behind them.
func (w *window) countWithFollowers(jobs []*job) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, j := range jobs {
		if j != nil && j.window == w {
			n += max(1, len(w.lanes[w.laneOf(j)]))
		}
	}
	return n
}

// followers returns the calls of up to limit jobs that wait directly behind first.
func (w *window) followers(first *job, limit int) (calls []*inboxCall) {
	w.mu.Lock()
	defer w.mu.Unlock()
	lane := w.lanes[w.laneOf(first)]
	if len(lane) == 0 || lane[0] != first {
		return nil
	}
	for _, j := range lane[1:] {
		switch {
		case j.place.ahead != nil:
		case j.place.offer == nil, len(calls) == limit, isClosed(j.Revoked):
			return calls
		default:
			calls = append(calls, new(*j.place.offer))
		}
	}
	return calls
}

// noteAhead keeps a follower's result if it is final. After any other, the follower makes its own attempt.
func (w *window) noteAhead(c *inboxCall) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch p := &c.follower.place; {
	case p.offer == nil, c.state == heldBack, c.state == deferred:
	case c.result.Result.Accepted:
		p.ahead = &c.result
	default:
		p.offer, p.failedAhead = nil, c.result.Failed || c.state == inconclusive
	}
}
