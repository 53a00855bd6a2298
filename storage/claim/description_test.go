package claim

import (
	"fmt"
	"math"
	"strings"
	"testing"
)

// A Description is a claim's operation and reference, which the record stores in its encoded History.
// The bytes are stored, so later releases must read them.
func TestDescriptionEncodingIsStable(t *testing.T) {
	t.Parallel()
	req := Request{Caller: Caller{KeyID: "k"}, Description: Description{Operation: "o", Reference: "r"}}
	rec := Fresh(&req, 1, 0)
	if got, want := fmt.Sprintf("%x", rec.History), "010000000000016b00"+"14"+strings.Repeat("00", 16)+"016f0172"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if timeline := rec.Timeline(1); timeline.Partial || timeline.Entries[0].Caller != req.Caller || rec.Description() != req.Description {
		t.Errorf("timeline = %+v, description = %+v; want the request's caller and description", timeline, rec.Description())
	}
	// The first release changes records without updating their history.
	forgotten, regranted := rec, rec
	forgotten.State, regranted.AttemptID = Forgotten, AttemptID{15: 1}
	if forgotten.Description() != (Description{}) || regranted.Description() != (Description{}) {
		t.Errorf("descriptions after a forget and a regrant = %+v, %+v; want both empty", forgotten.Description(), regranted.Description())
	}
}

func TestDescriptionIsCutTo256BytesOfValidUTF8(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"a\x00\n":                "a\x00\n",
		"a\xffb":                 "a\uFFFDb",
		strings.Repeat("x", 257): strings.Repeat("x", 256),
		strings.Repeat("€", 100): strings.Repeat("€", 85),
	} {
		rec := Fresh(&Request{Description: Description{text, text}}, 1, 0)
		if got := rec.Description(); got != (Description{want, want}) {
			t.Errorf("description of %q = %q, want %q in both fields", text, got, want)
		}
	}
}

// A history has a size limit. Two attempts and two operator actions of the largest size must still fit.
func TestLongestDescriptionLeavesRoomForTheEssentialEntries(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", reasonBytesMax)
	caller := Caller{KeyID: long, Worker: long, TraceID: TraceID{1}}
	attempt := Entry{At: Never, Fence: math.MaxInt64, Attempt: math.MaxUint32, Caller: caller, EndedAt: Never}
	action := Entry{At: Never, Fence: math.MaxInt64, Verb: ResolveRetry, Actor: long[:actorBytesMax], Reason: long}
	history := encodeHistory(Timeline{Entries: []Entry{attempt, attempt, action, action}}, AttemptID{}, &caller, Description{long, long})
	if got, _ := decodeHistory(&Record{History: history}); len(got.Entries) != 4 {
		t.Errorf("history has %d entries in %d bytes, want all 4", len(got.Entries), len(history))
	}
}
