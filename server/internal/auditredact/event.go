// Package auditredact removes erased events from the audit log. Each entry stays, with its time,
// actor and action. Only the event's ID, description and step names are removed.
package auditredact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// Marker takes the place of what was removed.
const Marker = "[erased]"

const (
	// distinctiveBytesMin is the shortest name that is removed from entries about something else. A
	// shorter one, such as "2", is more likely an ordinary word there.
	distinctiveBytesMin = 6
	// referencesMax bounds Event.References, so that they fit in a job.
	referencesMax = 16
)

// Event is an event to remove.
type Event struct {
	Consumer, ID string
	// References are the sender's names for it, such as idempotency keys.
	References []string
	// Until spares later actions on the claim, which belong to a new run.
	Until claim.Time

	every bool // stands for all events of the tenant
}

// AddReference adds a reference, unless it is empty or known.
func (ev *Event) AddReference(reference string) {
	if reference != "" && len(ev.References) < referencesMax && !slices.Contains(ev.References, reference) {
		ev.References = append(ev.References, reference)
	}
}

// Reason returns the reason for an entry about the event, without the event's names.
func (ev *Event) Reason(reason string) string {
	reason = replaceNames(reason, ev.names())
	return strings.ToValidUTF8(reason[:min(len(reason), registry.TextBytesMax)], "") // the marker may be longer than a name
}

func (ev *Event) names() []string { return append([]string{ev.ID}, ev.References...) }

// redact returns the document of entry e without the event, or doc itself if nothing changes. It
// edits generic JSON, to keep the fields that this release does not know.
func (ev *Event) redact(e *registry.AuditEntry, doc []byte) ([]byte, removed) {
	if !ev.every && !slices.ContainsFunc(ev.names(), func(name string) bool { return mayContain(doc, name) }) {
		return doc, removed{}
	}
	entry, ok := decode(doc).(map[string]any)
	if !ok {
		return doc, removed{}
	}
	r := redaction{Event: ev}
	r.walk(entry, "")
	if r.target(entry) && e.At > ev.Until {
		return doc, removed{}
	}
	changed, names := len(r.ids) > 0, slices.Concat(ev.names(), r.ids, r.references, r.steps)
	if !changed {
		names = slices.DeleteFunc(names, func(name string) bool { return len(name) < distinctiveBytesMin })
	}
	for _, field := range [...]string{"reason", "request_id"} {
		text := stringField(entry, field)
		if replaced := replaceNames(text, names); replaced != text {
			entry[field], changed = replaced, true
		}
	}
	if !changed {
		return doc, removed{}
	}
	return encode(entry), r.removed
}

// removed lists what was taken from an entry about the event. It is empty for other entries.
type removed struct{ ids, references []string }

// redaction is the removal of an event from one entry.
type redaction struct {
	*Event
	removed
	consumer string   // the consumer of the last removed ID
	steps    []string // the removed names of steps; other events share them, so they leave only this entry
}

func (r *redaction) matches(consumer, id string) bool {
	return id != "" && id != Marker && (r.every || consumer == r.Consumer && id == r.ID)
}

// walk redacts each object that describes the event: a record, an assignment, a finding or a run in
// a finding. An object without a consumer has that of the enclosing one.
func (r *redaction) walk(value any, consumer string) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			r.walk(item, consumer)
		}
	case map[string]any:
		consumer = cmp.Or(stringField(v, "consumer"), consumer)
		for _, field := range [...]string{"eventId", "event_id"} {
			if id := stringField(v, field); r.matches(consumer, id) {
				r.ids, r.references, r.consumer = append(r.ids, id), append(r.references, stringField(v, "reference")), consumer
				v[field] = Marker
				delete(v, "reference")
				delete(v, "operation")
				r.removeSteps(v)
			}
		}
		for _, child := range v {
			r.walk(child, consumer)
		}
		// A finding's details are a JSON document inside a string.
		details, before := decode([]byte(stringField(v, "details"))), len(r.ids)
		if r.walk(details, consumer); len(r.ids) > before {
			v["details"] = string(encode(details))
		}
	}
}

// removeSteps removes a record's steps, or the step that an action was about.
func (r *redaction) removeSteps(object map[string]any) {
	r.steps = append(r.steps, stringField(object, "step"))
	steps, _ := object["steps"].([]any)
	for _, item := range steps {
		step, _ := item.(map[string]any)
		r.steps = append(r.steps, stringField(step, "name"))
	}
	delete(object, "step")
	delete(object, "steps")
}

// target redacts CONSUMER/EVENT_ID in an action on a claim, and reports whether that was the event.
func (r *redaction) target(entry map[string]any) bool {
	action, target := stringField(entry, "action"), stringField(entry, "target")
	if !strings.HasPrefix(action, "claim.") || strings.HasPrefix(action, "claim.erase") || strings.HasSuffix(target, "/"+Marker) {
		return false
	}
	// Both parts may contain a slash. An entry about an expired record has only the target.
	first, _, _ := strings.Cut(target, "/")
	consumer := cmp.Or(r.Consumer, r.consumer, first)
	id, ok := strings.CutPrefix(target, consumer+"/")
	if !ok || !r.matches(consumer, id) {
		return false
	}
	entry["target"], r.ids = consumer+"/"+Marker, append(r.ids, id)
	return true
}

// mayContain is a quick test for a name in a JSON document. It looks for the name's longest part that
// JSON never escapes.
func mayContain(doc []byte, name string) bool {
	longest := ""
	for part := range strings.FieldsFuncSeq(name, func(c rune) bool { return c > unicode.MaxASCII || !isWordChar(c) && c != '-' && c != '_' }) {
		if len(part) > len(longest) {
			longest = part
		}
	}
	return bytes.Contains(doc, []byte(longest))
}

// replaceNames replaces each name that is not part of a longer word. Longer names go first, because
// a reference may contain the ID.
func replaceNames(text string, names []string) string {
	names = slices.SortedFunc(slices.Values(names), func(a, b string) int { return len(b) - len(a) })
	var out strings.Builder
	for at := 0; at < len(text); {
		i := slices.IndexFunc(names, func(name string) bool {
			return name != "" && strings.HasPrefix(text[at:], name) && !splitsWord(text, at) && !splitsWord(text, at+len(name))
		})
		switch {
		case i >= 0:
			out.WriteString(Marker)
			at += len(names[i])
		case strings.HasPrefix(text[at:], Marker): // a name may be a part of the marker
			out.WriteString(Marker)
			at += len(Marker)
		default:
			out.WriteByte(text[at])
			at++
		}
	}
	return out.String()
}

func splitsWord(text string, at int) bool {
	before, _ := utf8.DecodeLastRuneInString(text[:at])
	after, _ := utf8.DecodeRuneInString(text[at:])
	return isWordChar(before) && isWordChar(after)
}

// isWordChar is limited to ASCII, because some scripts put no spaces around a quoted ID.
func isWordChar(c rune) bool {
	return c <= unicode.MaxASCII && (unicode.IsLetter(c) || unicode.IsDigit(c))
}

func stringField(object map[string]any, name string) string {
	text, _ := object[name].(string)
	return text
}

// decode returns nil for invalid JSON.
func decode(doc []byte) (value any) {
	d := json.NewDecoder(bytes.NewReader(doc))
	d.UseNumber() // a fencing token may not fit in a float64
	if d.Decode(&value) != nil {
		return nil
	}
	return value
}

func encode(value any) []byte {
	doc, _ := json.Marshal(value) //nolint:errchkjson // the value was decoded from JSON
	return doc
}
