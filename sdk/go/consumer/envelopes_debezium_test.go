package consumer_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"os"
	"testing"

	"github.com/warifu/warifu/sdk/go/consumer"
)

type debeziumCase struct{ Name, Origin, Key, Body, ID, Digest, Time string }

func (c *debeziumCase) message() *consumer.Message {
	return &consumer.Message{Key: c.Key, Body: []byte(c.Body)}
}

// Cases with the same name are resends of one change, and must get the same ID and digest.
func TestDebeziumIDsAndDigestsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	var vectors struct {
		Format                    int
		Changes, Skipped, Refused []debeziumCase
	}
	text, err := os.ReadFile("../testdata/vectors/debezium.json")
	if err != nil {
		t.Fatal(err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&vectors); err != nil || vectors.Format != 1 || len(vectors.Changes) == 0 {
		t.Fatalf("vectors have format %d and error %v, want format 1 and some changes", vectors.Format, err)
	}
	format := consumer.Debezium()
	names, first := map[string]string{}, map[string]debeziumCase{}
	for _, c := range vectors.Changes {
		id, err := format.ID(c.message())
		digests, _ := format.Digests(c.message())
		if err != nil || id != c.ID || hex.EncodeToString(digests[0].Value) != c.Digest || format.Skip(c.message()) {
			t.Errorf("%s: ID %s, digests %x, %v; want %s and %s, not skipped", c.Name, id, digests, err, c.ID, c.Digest)
		}
		if got := vectorTime(format.Time(c.message())); got != c.Time {
			t.Errorf("%s: time %q, want %q", c.Name, got, c.Time)
		}
		if other, ok := names[id]; ok && other != c.Name {
			t.Errorf("the different changes %q and %q have the same ID", c.Name, other)
		}
		if earlier, ok := first[c.Name]; ok && (earlier.ID != id || earlier.Digest != c.Digest) {
			t.Errorf("%s: a resend has another ID or digest", c.Name)
		}
		names[id], first[c.Name] = c.Name, c
	}
	for skip, cases := range map[bool][]debeziumCase{true: vectors.Skipped, false: vectors.Refused} {
		for _, c := range cases {
			if id, err := format.ID(c.message()); err == nil || format.Skip(c.message()) != skip {
				t.Errorf("%s: ID %q, %v; want an error and skipped = %t", c.Name, id, err, skip)
			}
		}
	}
}

func TestDebeziumInnerIDWorksWithAnyConnector(t *testing.T) {
	t.Parallel()
	format := consumer.Debezium()
	m := &consumer.Message{Body: []byte(`{"schema":{},"payload":{"op":"c","source":{"connector":"db2"},"after":{"id":7}}}`)}
	id, err := format.InnerID(consumer.JSONField("/after/id"))(m)
	if digests, _ := format.Digests(m); id != "7" || len(digests) != 1 {
		t.Errorf("ID %q, digests %v, %v; want 7 and one digest", id, digests, err)
	}
}
