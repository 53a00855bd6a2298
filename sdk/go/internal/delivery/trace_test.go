package delivery

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Step is the state machine of one message's delivery. A trace is a text file of its inputs, each
// followed by "->" and the expected phase and effects. This file reads and writes those lines, which
// sdk/vectors/consumer/README.md defines.

// Each list has the names that a trace uses for the values of an enum, in their order.
var (
	phaseNames = strings.Fields(`new reading awaiting-function queued checking-ids delayed claiming checking-outage saving
		backoff copy-delayed copying stopping-worker done`)
	inputNames = strings.Fields(`- arrived elapsed interrupted resolved identified skipped no-id invalid unavailable misconfigured
		accepted failed permanent deferred in-progress in-doubt restored mismatch too-old undecided outdated confirmed errored too-large`)
	effectNames = strings.Fields(`- acknowledge requeue read await-turn check-ids wait wait-in-drain await-probe claim save park dead-letter put-back`)
	signalNames = strings.Fields(`pause-fetching resume-fetching allow-probe yield delay-isolation keep-schedule stop-worker
		log-failure log-excused-failure log-failing-event log-runs-alone log-awaits-last-try log-awaits-restore-mark
		log-headers-dropped log-too-large log-parked log-parked-in-doubt log-dead-lettered log-put-back log-unrecorded log-interrupted`)
	purposeNames = strings.Fields(`to-dead-letter instead-of-parking to-put-back
		for-delivery-limit for-doubt for-restore-mark for-retry for-room for-last-try for-report for-completion`)
	headersNames   = strings.Fields("all without-error only-reason none")
	isolationNames = strings.Fields("shared briefly alone last-try")
	originNames    = strings.Fields("source parking deadLetter")
)

var epoch = time.UnixMilli(1_700_000_000_000).UTC()

func defaultPolicy() Policy {
	return Policy{RetryPeriod: time.Hour, RetryDelay: time.Second, ParkDelay: time.Minute, MaxAttempts: 5, DetectOutages: true}
}

// setFields applies words such as "ordered", "count=2" and "schedule.next=5s" to the fields of a struct.
func setFields(target any, words []string) {
	for _, word := range words {
		path, text, _ := strings.Cut(word, "=")
		field := reflect.ValueOf(target).Elem()
		for name := range strings.SplitSeq(strings.ReplaceAll(path, "-", ""), ".") {
			field = field.FieldByNameFunc(func(f string) bool { return f[0] <= 'Z' && strings.EqualFold(f, name) })
		}
		if !field.IsValid() {
			panic("unknown field: " + word)
		}
		field.Set(reflect.ValueOf(parseValue(field.Interface(), text)).Convert(field.Type()))
	}
}

// parseValue parses text as a value of like's type. A time is written as an offset from epoch.
func parseValue(like any, text string) any {
	switch like.(type) {
	case bool:
		return text == "" || must(strconv.ParseBool(text))
	case time.Duration:
		return must(time.ParseDuration(text))
	case time.Time:
		return epoch.Add(must(time.ParseDuration(text)))
	case UnixMilli:
		return epoch.Add(must(time.ParseDuration(text))).UnixMilli()
	case Origin:
		return indexOf(originNames, text)
	}
	return must(strconv.ParseFloat(text, 64))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func indexOf(names []string, name string) int {
	i := slices.Index(names, name)
	if i < 0 {
		panic("unknown name: " + name)
	}
	return i
}

func parseInput(text string) Input {
	words := strings.Fields(text)
	in := Input{Kind: InputKind(indexOf(inputNames, words[0]))}
	setFields(&in, words[1:])
	return in
}

// simulation is a delivery, and the part of the worker's situation that lasts from one step to the next.
type simulation struct {
	state                                State
	effect                               Effect
	now                                  time.Time
	stopping, cancelled, revoked, paused bool
	finished, unreported                 bool
}

type stepFunc func(*Policy, *State, *Input) (State, Effects)

// apply adds the time and the worker's situation to the input, as the consumer loop would, and steps.
func (w *simulation) apply(step stepFunc, p *Policy, in *Input) Effects {
	waited := in.Kind == Elapsed && (w.effect.Kind == Wait || w.effect.Kind == WaitInDrain)
	switch {
	case !in.Now.IsZero():
		w.now = in.Now
	case waited:
		w.now = w.now.Add(max(w.effect.Delay, 0))
	}
	w.stopping = w.stopping || in.Stopping
	w.cancelled = w.cancelled || in.Cancelled
	w.revoked, w.finished = w.revoked || in.Revoked, w.finished || in.Finished
	in.Now, in.Random, in.Paused, in.Finished = w.now, 1, w.paused, w.finished
	in.Stopping, in.Cancelled, in.Revoked = w.stopping, w.cancelled, w.revoked
	if w.effect.Kind == Save {
		w.unreported = in.Kind == Errored
	}
	in.Unreported = in.Unreported || w.unreported
	if in.At.IsZero() {
		in.At = w.now
	}
	var effects Effects
	w.state, effects = step(p, &w.state, in)
	w.effect = effects.Next
	w.paused = (w.paused || effects.Signals&PauseFetching != 0) && effects.Signals&ResumeFetching == 0
	w.stopping = w.stopping || effects.Signals&StopWorker != 0
	return effects
}

// describe returns what follows the arrow of a line.
func describe(s *State, effects *Effects) string {
	var parts []string
	for i, name := range signalNames {
		if effects.Signals&(1<<i) != 0 {
			parts = append(parts, name)
		}
	}
	slices.Sort(parts)
	return phaseNames[s.Phase] + ": " + strings.Join(append(parts, describeEffect(s, &effects.Next)), ", ")
}

// describeEffect formats an effect. Park and the kinds after it publish a copy, which is described too.
func describeEffect(s *State, e *Effect) string {
	text := effectNames[e.Kind] + wordIf(durationText(e.Delay), e.Delay != 0) + wordIf("watched", e.Watched)
	text += wordIf(isolationNames[e.Isolation], e.Isolation != Shared) + wordIf(fmt.Sprint("crashes-max=", e.Gate.CrashesMax), e.Gate.CrashesMax > 0)
	text += wordIf(fmt.Sprint("restart=", e.Gate.ExpectedAttempt), e.Gate.Restart) + wordIf("fail-closed", e.FailClosed) + wordIf("counted", e.Counted) + wordIf("give-up", e.GiveUp)
	if e.Kind == Save && s.Schedule.OnRecord {
		return text + describeSchedule(&s.Schedule)
	}
	if e.Kind < Park {
		return text
	}
	c := &s.Copy
	text += wordIf(c.Reason, c.Reason != "") + wordIf(purposeNames[c.Purpose], e.Kind == Park || c.Purpose == InsteadOfParking)
	text += wordIf("headers="+headersNames[c.Headers], c.Headers != AllHeaders) + milliWord("due", c.Due)
	switch {
	case e.Kind == Park && !s.Schedule.Next.IsZero():
		text += describeSchedule(&s.Schedule) + wordIf("on-record", s.Schedule.OnRecord)
	case e.Kind == DeadLetter:
		text += wordIf(fmt.Sprint("attempt=", s.Attempt), s.Attempt > 0)
	}
	return text
}

func describeSchedule(s *Schedule) string {
	if s.Next.IsZero() {
		return ""
	}
	text := timeWord("since", s.Since) + timeWord("next", s.Next)
	text += wordIf(fmt.Sprint("failures=", s.Failures), s.Failures > 0) + wordIf(fmt.Sprint("costly=", s.Costly), s.Costly > 0)
	return text + wordIf(fmt.Sprint("attempt=", s.Attempt), s.Attempt > 0) + wordIf("at-fault", s.AtFault)
}

// wordIf returns text with a leading space if present is true, and otherwise "".
func wordIf(text string, present bool) string {
	if !present {
		return ""
	}
	return " " + text
}

func timeWord(name string, t time.Time) string {
	return wordIf(name+"="+durationText(t.Sub(epoch)), !t.IsZero())
}

func milliWord(name string, t UnixMilli) string {
	return wordIf(name+"="+durationText(time.UnixMilli(int64(t)).Sub(epoch)), t != 0)
}

func durationText(d time.Duration) string {
	return strconv.FormatFloat(float64(d.Round(time.Millisecond).Milliseconds())/1000, 'f', -1, 64) + "s"
}
