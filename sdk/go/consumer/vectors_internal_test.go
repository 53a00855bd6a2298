package consumer

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"maps"
	"os"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/delivery"
	"github.com/warifu/warifu/sdk/go/internal/progress"
)

func readVectors(t *testing.T, name string, v any) {
	t.Helper()
	data, err := os.ReadFile("../testdata/vectors/consumer/" + name)
	if err != nil {
		t.Fatal(err)
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		t.Fatal(err)
	}
}

// Workers of every SDK and version must derive the same IDs.
func TestBookkeepingEventIDsMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	var v struct {
		Format, Round, Number          int
		Source, Position, Body, Digest string
		Names, Released                map[string]string
	}
	readVectors(t, "bookkeeping.json", &v)
	digest, _ := hex.DecodeString(v.Digest)
	got := map[string]string{
		"active lease": activeLeaseID(v.Source), "keyed source": keyedSourceID(v.Source), "reuse": reuseRecordID(digest),
		"read record": readRecordID(v.Source, v.Position, []byte(v.Body), v.Round, v.Number),
	}
	if !maps.Equal(got, v.Names) {
		t.Errorf("got %q, want %q", got, v.Names)
	}
}

func TestReportHeadersMatchTheSharedVectors(t *testing.T) {
	t.Parallel()
	var v struct {
		Format int
		Valid  []struct {
			Header, Consumer string
			AttemptID        string `json:"attempt_id"`
			EventID          string `json:"event_id"`
			Fence            int64  `json:",string"`
			NoEffect         bool   `json:"no_effect"`
			WithoutResults   string `json:"without_results"`
			Steps            []struct {
				Name, Status, Result string
				Number               uint32
				Omitted              bool
			}
		}
		Invalid     []string
		DeadLetters []struct {
			Header  string
			Attempt uint32
		} `json:"dead_letters"`
	}
	if readVectors(t, "reports.json", &v); len(v.Valid) == 0 {
		t.Fatal("no vectors")
	}
	schedule := &delivery.Schedule{Next: time.Now(), OnRecord: true}
	for _, want := range v.Valid {
		r := decodeReport("id=a"+want.Header, schedule)
		if r == nil || r.encode(true) != want.Header || r.grant.AttemptID != want.AttemptID || r.grant.Fence != want.Fence ||
			r.grant.Consumer != want.Consumer || r.grant.EventID != want.EventID || r.failure.Release != want.NoEffect || r.failure.Note != schedule.Encode() {
			t.Errorf("%s: decoded %+v, want %+v with the schedule, and the same header when encoded", want.Header, r, want)
			continue
		}
		if got := r.encode(false); got != cmp.Or(want.WithoutResults, want.Header) || len(r.failure.Steps) != len(want.Steps) {
			t.Fatalf("%s: decoded the steps %+v, and encoded them without results as %s", want.Header, r.failure.Steps, got)
		}
		statuses := map[string]progress.StepStatus{"FINISHED": progress.Finished, "NO_EFFECT": progress.NoEffect}
		for i, s := range want.Steps {
			if got := r.failure.Steps[i]; got.Name != s.Name || got.Status != statuses[s.Status] || got.Number != s.Number ||
				string(got.Result) != s.Result || (got.Omitted != 0) != s.Omitted {
				t.Errorf("%s: decoded %+v, want %+v", want.Header, got, s)
			}
		}
	}
	for _, header := range v.Invalid {
		if r := decodeReport(header, schedule); r != nil {
			t.Errorf("%s: decoded %+v, want nil for an invalid header", header, r)
		}
	}
	for _, want := range v.DeadLetters {
		if got := deadAttempt(want.Header); got != want.Attempt {
			t.Errorf("%s: attempt %d, want %d", want.Header, got, want.Attempt)
		}
	}
}

// A worker that stops during an outage cannot store a completion. It copies the message to a retry
// queue, with the completion in a header, and the next worker stores it.
func TestCarriedCompletionHeaderMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	var v struct {
		Format int
		Valid  []struct {
			Header, Outcome, Body string
			ContentType           string `json:"content_type"`
			Metadata              map[string]string
			Omitted               bool
		}
		Invalid []string
	}
	if readVectors(t, "completions.json", &v); len(v.Valid) == 0 {
		t.Fatal("no vectors")
	}
	for _, want := range v.Valid {
		c := decodeCompletion("id=a" + want.Header)
		if c == nil || c.encode(true) != want.Header || c.omitted != want.Omitted || c.done.Outcome.String() != want.Outcome ||
			string(c.done.Body) != want.Body || c.done.ContentType != want.ContentType || !maps.Equal(c.done.Metadata, want.Metadata) {
			t.Errorf("%s: decoded %+v, want %+v and the same header when encoded", want.Header, c, want)
		}
	}
	for _, header := range v.Invalid {
		if c := decodeCompletion(header); c != nil {
			t.Errorf("%s: decoded %+v, want nil for an invalid header", header, c)
		}
	}
}
