package inbox

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go"
)

func digests(pairs ...string) []warifu.Digest {
	var d []warifu.Digest
	for i := 0; i < len(pairs); i += 2 {
		d = append(d, warifu.Digest{Scheme: pairs[i], Value: []byte(pairs[i+1])})
	}
	return d
}

// The rule is the same as the server's.
func TestDigestsMatchIfAllSharedSchemesAgree(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name          string
		stored, given []warifu.Digest
		want          bool
	}{
		{"neither", nil, nil, true},
		{"same", digests("a", "1"), digests("a", "1"), true},
		{"different", digests("a", "1"), digests("a", "2"), false},
		{"only stored", digests("a", "1"), nil, false},
		{"only given", nil, digests("a", "1"), false},
		{"none in common", digests("a", "1"), digests("b", "1"), false},
		{"one in common", digests("a", "1", "b", "2"), digests("b", "2", "c", "3"), true},
		{"one agrees, one differs", digests("a", "1", "b", "2"), digests("a", "1", "b", "3"), false},
		{"schemes are case-sensitive", digests("A", "1"), digests("a", "1"), false},
		{"bytes", digests("<&>\"", "\x00\xff"), digests("<&>\"", "\x00\xff"), true},
	} {
		if got, err := digestsMatch(encodeDigests(c.stored), c.given); err != nil || got != c.want {
			t.Errorf("%s: match = %t, %v, want %t", c.name, got, err, c.want)
		}
	}
	for _, text := range []string{"", "[]", "{", `{"a":1}`} {
		if same, err := digestsMatch(text, nil); same || err == nil {
			t.Errorf("malformed digests %q were accepted", text)
		}
	}
}

func TestCheckEventNamesTheInvalidField(t *testing.T) {
	t.Parallel()
	long := func(n int) string { return strings.Repeat("x", n) }
	nine := digests("1", "1", "2", "1", "3", "1", "4", "1", "5", "1", "6", "1", "7", "1", "8", "1", "9", "1")
	for _, c := range []struct {
		field string // the invalid field, or "" for a valid event
		event warifu.Event
	}{
		{"", warifu.Event{Consumer: long(128), ID: long(512), Digests: nine[:8]}},
		{"", warifu.Event{Consumer: "a", ID: "a", Digests: digests(strings.Repeat("ü", 64), long(64))}},
		{"consumer", warifu.Event{Consumer: "", ID: "a"}},
		{"consumer", warifu.Event{Consumer: long(129), ID: "a"}},
		{"consumer", warifu.Event{Consumer: "a b", ID: "a"}},
		{"consumer", warifu.Event{Consumer: "a\n", ID: "a"}},
		{"event_id", warifu.Event{Consumer: "a", ID: ""}},
		{"event_id", warifu.Event{Consumer: "a", ID: long(513)}},
		{"event_id", warifu.Event{Consumer: "a", ID: "\xff"}},
		{"event_id", warifu.Event{Consumer: "a", ID: "a\x00"}},
		{"digests ", warifu.Event{Consumer: "a", ID: "a", Digests: nine}},
		{"digests ", warifu.Event{Consumer: "a", ID: "a", Digests: digests("a", "1", "a", "1")}},
		{"digests.scheme", warifu.Event{Consumer: "a", ID: "a", Digests: digests("", "1")}},
		{"digests.scheme", warifu.Event{Consumer: "a", ID: "a", Digests: digests(long(65), "1")}},
		{"digests.value", warifu.Event{Consumer: "a", ID: "a", Digests: digests("a", "")}},
		{"digests.value", warifu.Event{Consumer: "a", ID: "a", Digests: digests("a", long(65))}},
	} {
		err := checkEvent(&c.event)
		if c.field == "" && err != nil || c.field != "" && (!errors.Is(err, warifu.ErrInvalid) || !strings.Contains(err.Error(), "field "+c.field)) {
			t.Errorf("want invalid field %q, got %v", c.field, err)
		}
	}
}

// checkTime's last argument is how long a record is certain to be kept.
func TestCheckTimeRejectsFutureAndTooOldEvents(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		eventTime time.Time
		want      error
	}{
		{time.Time{}, nil},
		{now, nil},
		{now.Add(5 * time.Minute), nil},
		{now.Add(5*time.Minute + 1), warifu.ErrInvalid},
		{now.Add(-55*time.Minute + 1), nil},
		{now.Add(-55 * time.Minute), warifu.ErrTooOld}, // that hour, minus 5 minutes for clock error
		{now.Add(-2 * time.Hour), warifu.ErrTooOld},
	} {
		if err := checkTime(c.eventTime, now, time.Hour); !errors.Is(err, c.want) || c.want == nil && err != nil {
			t.Errorf("checkTime(%s) = %v, want %v", c.eventTime, err, c.want)
		}
	}
}

func TestCheckCompletionNamesTheInvalidField(t *testing.T) {
	t.Parallel()
	many := map[string]string{}
	for c := 'a'; len(many) < 17; c++ {
		many[string(c)] = ""
	}
	for _, c := range []struct {
		field string
		done  warifu.Completion
	}{
		{"", warifu.Completion{}},
		{"", warifu.Completion{ContentType: strings.Repeat("ü", 255), Metadata: map[string]string{"k": strings.Repeat("x", 4095)}}},
		{"outcome", warifu.Completion{Outcome: 3}},
		{"content_type", warifu.Completion{ContentType: strings.Repeat("x", 256)}},
		{"metadata", warifu.Completion{Metadata: many}},
		{"metadata", warifu.Completion{Metadata: map[string]string{"k": strings.Repeat("x", 4096)}}},
	} {
		err := checkCompletion(&c.done)
		if c.field == "" && err != nil || c.field != "" && (!errors.Is(err, warifu.ErrInvalid) || !strings.Contains(err.Error(), "field "+c.field)) {
			t.Errorf("want invalid field %q, got %v", c.field, err)
		}
	}
}

func TestCorruptOrMismatchedRecordIsNeverReplayed(t *testing.T) {
	t.Parallel()
	// The records have malformed digests, malformed metadata, and no outcome.
	succeeded := warifu.Stored{Outcome: warifu.Succeeded, Body: []byte("secret")}
	for _, r := range []record{{digests: "x", stored: succeeded}, {digests: "{}", metadata: "x", stored: succeeded}, {digests: "{}"}} {
		if result := r.replay(nil); result.Err == nil || result.Accepted {
			t.Errorf("replay of %+v = %+v, want an error and not accepted", r, result)
		}
	}
	conflict := record{digests: `{"a":"00"}`, stored: succeeded}
	if result := conflict.replay(digests("a", "1")); !errors.Is(result.Err, warifu.ErrMismatch) || result.Body != nil || strings.Contains(result.Err.Error(), "secret") {
		t.Errorf("replay with another digest = %+v, want ErrMismatch without the stored body", result)
	}
}
