package simulation

import (
	"fmt"
	"time"
)

// The judge checks the ledger, which records what happened to each event in a simulation. This file has
// its rules for bad messages, the order of messages, and shutdown times.

const (
	// promptBound is how long bad messages may delay a healthy event.
	// silenceBound is how long a handler may run before a log line must name its event.
	promptBound   = 30 * time.Second
	silenceBound  = time.Minute
	shutdownBound = 30 * time.Second
)

// judgeIsolation checks that a bad message harms only itself, and that no stall is silent.
func judgeIsolation(v *verdict, h *history) {
	if h.prompt && len(h.runs) > 0 && h.runs[0].from-h.sentAt[0] > promptBound {
		v.add(isolation, h, "bad messages delayed a healthy event")
	}
	if h.service.entry == viaQueue && !h.logged && h.count(func(r *run) bool { return r.to != never && r.to-r.from > silenceBound }) > 0 {
		v.add(noSilence, h, "no log line names an event whose handler stalled")
	}
}

// judgeKeyOrder checks that a message runs only after the earlier ones of its key. A message that
// had to move to another queue, such as a dead letter, has left that order.
func (l *ledger) judgeKeyOrder(v *verdict) {
	type orderKey struct {
		*service
		key string
	}
	byKey := map[orderKey][]*history{}
	for _, h := range l.histories {
		if h.key != "" {
			byKey[orderKey{h.service, h.key}] = append(byKey[orderKey{h.service, h.key}], h)
		}
	}
	for _, h := range l.histories {
		if len(h.runs) == 0 || h.leftOrder <= h.runs[0].from {
			continue
		}
		start := h.runs[0].from
		for _, earlier := range byKey[orderKey{h.service, h.key}] {
			if earlier.sentAt[0] < h.sentAt[0] && earlier.leftOrder > start && earlier.count(func(r *run) bool { return r.effect && r.from <= start }) == 0 {
				v.add(keyOrder, h, "the event overtook "+earlier.name)
				break
			}
		}
	}
}

// judgeShutdown checks that a queue worker has stopped before a supervisor would kill it.
func (l *ledger) judgeShutdown(p *process) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	drain := span{l.drains[p], l.exits[p]}
	if drain.from == 0 || drain.to-drain.from < shutdownBound || p.service == nil || p.service.entry != viaQueue || p.paused.activeSince(l.start.Add(drain.from)) {
		return nil
	}
	return fmt.Errorf("%s was told to stop at %s, and needed %s", p.id, drain.from, drain.to-drain.from)
}

func (h *history) count(match func(*run) bool) (n int) {
	for _, r := range h.runs {
		if match(r) {
			n++
		}
	}
	return n
}
