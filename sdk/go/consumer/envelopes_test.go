package consumer_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// An envelope is the wrapper that a service such as SNS puts around a payload. envelopeCase has a
// message's Headers and Body, and the values that its Preset must extract.
type envelopeCase struct {
	Name, Preset, Body, ID, Digest, Time, Payload string
	Headers                                       []string
	InnerID                                       string `json:"inner_id"`
}

var presets = map[string]consumer.Envelope{"cloudevents": consumer.CloudEvents(), "sns": consumer.SNS(), "eventbridge": consumer.EventBridge()}

func TestEnvelopePresetsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	var vectors struct {
		Format         int
		Valid, Invalid []envelopeCase
		Times          []struct{ Text, Time string }
	}
	text, err := os.ReadFile("../testdata/vectors/envelopes.json")
	if err != nil {
		t.Fatal(err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&vectors); err != nil || vectors.Format != 1 || len(vectors.Valid) == 0 {
		t.Fatalf("vectors have format %d and error %v, want format 1 and some cases", vectors.Format, err)
	}
	for _, c := range vectors.Valid {
		t.Run(c.Preset+"/"+c.Name, c.check)
	}
	for _, c := range vectors.Invalid {
		if id, err := presets[c.Preset].ID(&consumer.Message{Body: []byte(c.Body)}); err == nil {
			t.Errorf("%s: got the ID %q, want an error", c.Name, id)
		}
	}
	for _, c := range vectors.Times {
		if got := vectorTime(consumer.HeaderTime("at")(&consumer.Message{Headers: map[string]string{"At": c.Text}})); got != c.Time {
			t.Errorf("%q: got %q, want %q", c.Text, got, c.Time)
		}
	}
}

func TestHeaderTimeReadsAMQPTimestamp(t *testing.T) {
	t.Parallel()
	want := time.UnixMilli(1767323045123)
	if got, err := consumer.HeaderTime("at")(&consumer.Message{Headers: map[string]string{"at": adapter.Text(want)}}); !got.Equal(want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func (c *envelopeCase) check(t *testing.T) {
	e, m := presets[c.Preset], &consumer.Message{Body: []byte(c.Body), Headers: map[string]string{}}
	for _, header := range c.Headers {
		name, value, _ := strings.Cut(header, "=")
		m.Headers[name] = value
	}
	if id, err := e.ID(m); id != c.ID || (err != nil) != (c.ID == "") {
		t.Errorf("ID = %q, %v; want %q", id, err, c.ID)
	}
	if id, err := e.InnerID(consumer.JSONField("/order"))(m); c.InnerID != "" && id != c.InnerID {
		t.Errorf("inner ID = %q, %v; want %q", id, err, c.InnerID)
	}
	if got := vectorTime(e.Time(m)); got != c.Time {
		t.Errorf("time = %q, want %q", got, c.Time)
	}
	if inner, err := e.Unwrap(m); err != nil || string(inner.Body) != c.Payload || len(m.Headers) != len(c.Headers) {
		t.Errorf("unwrapped %+v from %+v, %v; want the payload %q and the original headers unchanged", inner, m, err, c.Payload)
	}
	got, err := e.Digests(m)
	if len(got) != 1 || got[0].Scheme != c.Preset+"-sha256.v1" || hex.EncodeToString(got[0].Value) != c.Digest {
		t.Errorf("digests = %v, %v; want one of the preset's scheme with value %s", got, err, c.Digest)
	}
	if both, err := e.MigrationDigests(m); !reflect.DeepEqual(both, append(got, digest.Raw([]byte(c.Body)))) {
		t.Errorf("migration digests = %v, %v; want the preset's and then the raw one", both, err)
	}
}

func vectorTime(at time.Time, err error) string {
	switch {
	case err != nil:
		return "invalid"
	case at.IsZero():
		return ""
	}
	return at.UTC().Format("2006-01-02T15:04:05.000Z")
}
