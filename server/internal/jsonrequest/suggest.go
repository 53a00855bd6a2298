package jsonrequest

import (
	"slices"
	"strings"
	"unicode"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// aliases maps an API field to names that users may write by mistake, because an SDK, the CLI or
// another RPC uses them. The names are in lower case, without separators.
var aliases = map[protoreflect.Name][]string{
	"age_min":           {"age"},
	"completion":        {"record"},
	"consumer_prefix":   {"prefix", "consumer"},
	"environment":       {"env"},
	"event_id":          {"id"},
	"event_id_prefix":   {"prefix", "eventid", "eventids"},
	"event_time":        {"time"},
	"expected_fence":    {"fence"},
	"expected_state":    {"state"},
	"expires_at":        {"expires"},
	"on_lease_loss":     {"hold"},
	"on_unavailable":    {"failurepolicy"},
	"page_token":        {"nextpagetoken"},
	"record":            {"completion"},
	"redelivery_window": {"window"},
	"result":            {"body"},
	"result_omitted":    {"omitted"},
	"strict_consumers":  {"strict"},
	"tenant":            {"tenantid"},
}

// variants returns the likely wrong names for a field: its aliases, its singular and plural, its
// name with the last word first (maxAttempts for attempts_max) and, for a duration, its name with a
// unit (leaseMs).
func variants(d protoreflect.FieldDescriptor) []string {
	name := fold(d.TextName())
	all := append([]string{name + "s", strings.TrimSuffix(name, "s")}, aliases[d.Name()]...)
	if i := strings.LastIndexByte(d.TextName(), '_'); i >= 0 {
		all = append(all, fold(d.TextName()[i:]+d.TextName()[:i]))
	}
	if d.Message() != nil && d.Message().FullName() == "google.protobuf.Duration" {
		all = append(all, name+"ms", name+"millis", name+"sec", name+"secs", name+"seconds")
	}
	return all
}

// suggest returns the field that an unknown JSON key most likely means, or nil. parent is the
// object that contains the key. Fields of that object are preferred, and then matches that need no
// spelling correction.
func (s *schema) suggest(parent *field, name string) *field {
	name = fold(name[strings.LastIndexByte(name, '.')+1:]) // for a dotted key such as "change.dryRun", use the last part
	var best *field
	bestScore := 0
	for _, f := range s.all {
		var score int
		switch {
		case name == f.folded || slices.Contains(f.variants, name):
			score = 2
		case misspells(name, f.folded):
			score = 1
		default:
			continue
		}
		if f.parent == parent {
			score += 2
		}
		if score > bestScore {
			best, bestScore = f, score
		}
	}
	return best
}

// unwrap is like suggest, for a key inside an unknown object, such as dryRun in
// "options":{"dryRun":true}. That object may hold unrelated data, so unwrap avoids chance matches:
// a field must either belong directly to parent or have a multi-word name.
func (s *schema) unwrap(parent *field, name string) *field {
	name = strings.TrimSuffix(fold(name), "s")
	for _, f := range s.all {
		severalWords := f.name != f.folded
		if name == strings.TrimSuffix(f.folded, "s") && (f.parent == parent || severalWords) {
			return f
		}
	}
	return nil
}

// fold removes letter case and separators.
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if !alphanumeric(r) {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
}

// misspells reports whether a name is a likely typo of the correct one. It allows one edit, or two
// in long names. A looser limit would take eventType for a typo of eventTime.
func misspells(name, correct string) bool {
	switch {
	case len(correct) >= 10:
		return withinEdits(name, correct, 2)
	case len(correct) >= 4:
		return withinEdits(name, correct, 1)
	}
	return false
}

// withinEdits reports whether n insertions, deletions, substitutions or swaps of
// adjacent letters turn a into b.
func withinEdits(a, b string, n int) bool {
	if len(a) > len(b)+n || len(b) > len(a)+n {
		return false
	}
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	if a == "" || b == "" {
		return true
	}
	if n == 0 {
		return false
	}
	swapped := len(a) > 1 && len(b) > 1 && a[0] == b[1] && a[1] == b[0]
	return swapped && withinEdits(a[2:], b[2:], n-1) ||
		withinEdits(a[1:], b[1:], n-1) || withinEdits(a[1:], b, n-1) || withinEdits(a, b[1:], n-1)
}
