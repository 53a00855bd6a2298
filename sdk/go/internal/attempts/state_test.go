package attempts

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

type storedRow struct {
	Crashes int64
	Text    string
}

// rowCase is the part that all vectors have. After is nil if the row does not change.
type rowCase struct {
	storedRow
	Name  string
	After *storedRow
}

type rowVectors struct {
	Format, Now int64
	Begin       []struct {
		rowCase
		CrashesMax uint32 `json:"crashes_max"`
		Restart    bool
		Expected   uint32 `json:"expected_attempt"`
		Found      struct {
			Crashes, Attempt uint32
			AgeMs            int64 `json:"age_ms"`
			DueInMs          int64 `json:"due_in_ms"`
			GivenUp          bool  `json:"given_up"`
			Note             string
		}
	}
	Fail []struct {
		rowCase
		Attempt, Due int64
		GiveUp       bool `json:"give_up"`
		Note         string
	}
}

func readVectors(t *testing.T) (v rowVectors) {
	t.Helper()
	data, err := os.ReadFile("../../testdata/vectors/consumer/side-rows.json")
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(data))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(&v)
	}
	if err != nil || v.Format != 1 || len(v.Begin) == 0 || len(v.Fail) == 0 {
		t.Fatalf("no vectors: %v", err)
	}
	return v
}

func (c *rowCase) check(t *testing.T, change func(*state) bool) {
	t.Helper()
	s := decode(c.Crashes, c.Text)
	written := change(&s)
	if got := (storedRow{s.crashes, s.encode()}); written != (c.After != nil) || written && got != *c.After {
		t.Errorf("%s: row %+v, written %t; want %+v", c.Name, got, written, c.After)
	}
}

func TestGateMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	v := readVectors(t)
	for _, c := range v.Begin {
		gate := progress.Claim{CrashesMax: c.CrashesMax, Restart: c.Restart, ExpectedAttempt: c.Expected}
		c.check(t, func(s *state) bool { return s.begin(&gate, v.Now) })
		want := progress.Progress{
			Crashes: c.Found.Crashes, Attempt: c.Found.Attempt, Age: millis(c.Found.AgeMs),
			DueIn: millis(c.Found.DueInMs), GivenUp: c.Found.GivenUp, Note: c.Found.Note,
		}
		if gate.Found != want || gate.Deferred != (c.After == nil) {
			t.Errorf("%s: gate %+v, want it to find %+v", c.Name, gate, want)
		}
	}
}

func TestFailureMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	v := readVectors(t)
	for _, c := range v.Fail {
		failure := &progress.Failure{Due: time.UnixMilli(c.Due), GiveUp: c.GiveUp, Note: c.Note}
		c.check(t, func(s *state) bool { return s.fail(c.Attempt, failure, v.Now) })
	}
}
