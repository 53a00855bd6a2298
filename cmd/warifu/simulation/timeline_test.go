package simulation

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// This file prints the timeline of an event that violated a rule, for the failure message.

const (
	// A timeline shows logs and faults this close to a handler run of its event.
	logContext    = 45 * time.Second
	faultContext  = 3 * time.Minute
	timelineLines = 3000 // a replay may not fail again, so the first timeline must have the cause
)

var numbers = regexp.MustCompile(`\d+`)

// line belongs to one event, to one host, or to the whole simulation.
type line struct {
	at    time.Duration
	event *event
	host  *host
	text  string
}

func (l *ledger) addLine(entry line) {
	entry.at = l.now()
	l.lines = append(l.lines, entry)
}

func (l *ledger) note(e *event, format string, args ...any) {
	l.locked(func() { l.addLine(line{event: e, text: fmt.Sprintf(format, args...)}) })
}

func (l *ledger) noteHost(h *host, format string, args ...any) {
	l.locked(func() { l.addLine(line{host: h, text: fmt.Sprintf(format, args...)}) })
}

// logWriter adds a process's log to the timelines.
type logWriter struct{ p *process }

func (w logWriter) Write(b []byte) (int, error) {
	if _, text, _ := strings.Cut(strings.TrimSpace(string(b)), " "); !w.p.exited() { // without the time
		w.p.sim.ledger.noteHost(w.p.host, "  log of %s: %.200s", w.p.id, text)
		if _, rest, ok := strings.Cut(text, " event_id="); ok && w.p.service != nil {
			id, _, _ := strings.Cut(rest, " ")
			w.p.sim.ledger.withKey(recordKey{w.p.service.name, id}, func(h *history) { h.logged = true })
		}
	}
	return len(b), nil
}

// timeline lists what happened to an event, with the faults and logs around it.
func (l *ledger) timeline(e *event) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	h, last := l.byName[e.name], time.Duration(0)
	var shown []line
	seen := map[string]int{}
	for _, entry := range l.lines {
		if !h.concerns(entry) {
			continue
		}
		// Retries repeat their lines, with other details at the end.
		start := fmt.Sprintf("%.60s", numbers.ReplaceAllString(entry.text, ""))
		if seen[start]++; entry.host != nil && seen[start] > 2 {
			continue
		}
		if shown = append(shown, entry); entry.event != nil {
			last = entry.at
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s of %s: work %s, cancelable %t, large %t, slow reader %t, key %q, %d times %q\n", e.name, e.service.name, e.work, e.cancelable, e.large, e.slowReader, e.key, e.failures, e.failure)
	if len(e.steps) > 0 {
		fmt.Fprintf(&b, "its steps are %v, concurrent %t\n", e.steps, e.concurrent)
	}
	if e.service.entry == viaCaller {
		fmt.Fprintf(&b, "its callers use %s\n", e.style)
	}
	if h.unsettled == 0 {
		shown = slices.DeleteFunc(shown, func(entry line) bool { return entry.at > last })
	}
	if extra := len(shown) - timelineLines; extra > 0 {
		shown = slices.Replace(shown, timelineLines/2, timelineLines/2+extra, line{at: shown[timelineLines/2].at, text: "..."})
	}
	for _, entry := range shown {
		fmt.Fprintf(&b, "%12s %s\n", entry.at.Round(time.Millisecond), entry.text)
	}
	return b.String()
}

func (h *history) concerns(entry line) bool {
	switch {
	case entry.event != nil:
		return entry.event == h.event
	case entry.host != nil:
		return (entry.host.service == nil || entry.host.service == h.service) && h.activeNear(entry.at, logContext)
	case strings.Contains(entry.text, "clock"), strings.Contains(entry.text, "sleep"): // these have lasting effects
		return entry.at > h.sentAt[0]-15*time.Minute
	}
	return h.activeNear(entry.at, faultContext)
}

func (h *history) activeNear(at, distance time.Duration) bool {
	near := span{at - distance, at + distance}
	return (at-h.sentAt[0]).Abs() < distance || slices.ContainsFunc(h.runs, func(r *run) bool { return r.overlaps(near) })
}
