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

// TestAgree: as the service has it.
func TestAgree(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name        string
		kept, given []warifu.Digest
		want        bool
	}{
		{"neither", nil, nil, true},
		{"same", digests("a", "1"), digests("a", "1"), true},
		{"different", digests("a", "1"), digests("a", "2"), false},
		{"only kept", digests("a", "1"), nil, false},
		{"only given", nil, digests("a", "1"), false},
		{"none in common", digests("a", "1"), digests("b", "1"), false},
		{"one in common", digests("a", "1", "b", "2"), digests("b", "2", "c", "3"), true},
		{"one agrees, one differs", digests("a", "1", "b", "2"), digests("a", "1", "b", "3"), false},
		{"schemes are bytes", digests("A", "1"), digests("a", "1"), false},
		{"bytes", digests("<&>\"", "\x00\xff"), digests("<&>\"", "\x00\xff"), true},
	} {
		text, err := encodeDigests(c.kept)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := digestsMatch(text, c.given); err != nil || got != c.want {
			t.Errorf("%s: %t, %v", c.name, got, err)
		}
	}
	for _, text := range []string{"", "[]", "{", `{"a":1}`} {
		if same, err := digestsMatch(text, nil); same || err == nil {
			t.Errorf("%q is read as digests", text)
		}
	}
}

func TestCheckEvent(t *testing.T) {
	t.Parallel()
	long := func(n int) string { return strings.Repeat("x", n) }
	nine := digests("1", "1", "2", "1", "3", "1", "4", "1", "5", "1", "6", "1", "7", "1", "8", "1", "9", "1")
	for _, c := range []struct {
		field string // "" is fine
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
			t.Errorf("%q: %v", c.field, err)
		}
	}
}

func TestCheckTime(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		made time.Time
		want error
	}{
		{time.Time{}, nil},
		{now, nil},
		{now.Add(5 * time.Minute), nil},
		{now.Add(5*time.Minute + 1), warifu.ErrInvalid},
		{now.Add(-55*time.Minute + 1), nil},
		{now.Add(-55 * time.Minute), warifu.ErrTooOld}, // horizon and skew
		{now.Add(-2 * time.Hour), warifu.ErrTooOld},
	} {
		if err := checkTime(c.made, now, time.Hour); !errors.Is(err, c.want) || c.want == nil && err != nil {
			t.Errorf("%s: %v", c.made, err)
		}
	}
}

func TestCheckCompletion(t *testing.T) {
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
			t.Errorf("%q: %v", c.field, err)
		}
	}
}

// TestUnreadableRecord: what cannot be read is an error, never absent or done.
func TestUnreadableRecord(t *testing.T) {
	t.Parallel()
	for _, r := range []record{{digests: "x", outcome: 1}, {digests: "{}", metadata: "x", outcome: 1}, {digests: "{}"}} {
		if result, err := r.replay(nil); err == nil || result.Accepted {
			t.Errorf("%+v: %+v", r, result)
		}
	}
	conflict := record{digests: `{"a":"00"}`, outcome: 1, stored: warifu.Stored{Body: []byte("secret")}}
	if result, err := conflict.replay(digests("a", "1")); !errors.Is(err, warifu.ErrMismatch) || result.Body != nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("%+v, %v", result, err)
	}
}
