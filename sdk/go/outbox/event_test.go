package outbox

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestEventFieldsAreValidatedAtTheirLimits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		event   Event
		wantErr string
	}{
		{name: "empty"},
		{name: "largest", event: Event{
			ID: strings.Repeat("i", 512), Key: strings.Repeat("k", 512), Topic: strings.Repeat("t", 255),
			ContentType: strings.Repeat("c", 255), Body: make([]byte, 1<<20),
		}},
		{name: "ID", event: Event{ID: strings.Repeat("i", 513)}, wantErr: "ID"},
		{name: "ID not UTF-8", event: Event{ID: "\xff"}, wantErr: "ID"},
		{name: "key with NUL", event: Event{Key: "a\x00"}, wantErr: "Key"},
		{name: "topic", event: Event{Topic: strings.Repeat("t", 256)}, wantErr: "Topic"},
		{name: "content type", event: Event{ContentType: strings.Repeat("t", 256)}, wantErr: "ContentType"},
		{name: "body", event: Event{Body: make([]byte, 1<<20+1)}, wantErr: "1048577 bytes"},
		{name: "headers", event: Event{Headers: map[string]string{"": strings.Repeat("h", 8<<10)}}, wantErr: "headers"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			_, err := c.event.prepare()
			if (err != nil) != (c.wantErr != "") || err != nil && (!errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.wantErr)) {
				t.Errorf("prepare() = %v, want error %q", err, c.wantErr)
			}
		})
	}
}

// The digest covers topic and body, and ignores attempt and position.
func TestMessageForGivesAStableEventWithAContentDigest(t *testing.T) {
	t.Parallel()
	at := time.UnixMicro(5).UTC()
	m := Message{Event: Event{ID: "e", Topic: "ab", Body: []byte("c"), Time: at}}
	e := m.For("billing")
	again := m
	again.Attempt, again.Position = 9, 9
	if e.Consumer != "billing" || e.ID != "e" || !e.Time.Equal(at) || !reflect.DeepEqual(again.For("billing"), e) {
		t.Errorf("For() = %+v, want the consumer, ID and time, equal on every attempt", e)
	}
	for _, other := range []Event{{Topic: "a", Body: []byte("bc")}, {Topic: "ab", Body: []byte("d")}, {Topic: "ab:", Body: []byte("c")}} {
		if o := (&Message{Event: other}).For("billing"); reflect.DeepEqual(o.Digests, e.Digests) {
			t.Errorf("%+v has the same digest", other)
		}
	}
}
