package cli

import (
	"slices"
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// The settings are sliding (duplicates extend a record's retention), on_too_old (the decision for an
// event too old to deduplicate) and event_time_required.
func TestEventAgeSettingsAgreeInFilesFlagsAndOutput(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	const file = "consumers: [{name: stock, sliding: true, on_too_old: REFUSE, event_time_required: true}]"
	f.apply(file).Want(t, exit.OK, "applied 1 change", "")
	got := f.mu.consumers["/stock"].GetPolicy()
	if !got.GetSliding() || got.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_REFUSE || !got.GetEventTimeRequired() {
		t.Errorf("policy = %v, want sliding, REFUSE and a required event time", got)
	}
	f.apply(file).Want(t, exit.OK, "no change", "")
	for field, value := range map[string]string{"sliding": "true", "on_too_old": "REFUSE", "event_time_required": "true"} {
		if shown := f.run("consumers", "get", "stock").Stdout; !slices.Contains(strings.Fields(shown), field) || !strings.Contains(shown, value) {
			t.Errorf("%q does not show %s", shown, field)
		}
	}
	// Weakening any of them needs confirmation.
	for text, wantWarning := range map[string]string{
		"sliding: false":             "no longer extend",
		"on_too_old: GRANT":          "may run again",
		"event_time_required: false": "no longer required",
	} {
		// The replacer swaps this one setting of the file for its weaker value.
		field, _, _ := strings.Cut(text, ":")
		f.apply(strings.NewReplacer(field+": true", text, field+": REFUSE", text).Replace(file)).Want(t, exit.Declined, "", wantWarning)
	}
	// --keep leaves the settings that the command omits unchanged.
	f.run("consumers", "put", "stock", "--keep", "--on-too-old", "allow", "--reason", "r", "--yes").Want(t, exit.Usage, "", "REFUSE or GRANT")
	f.run("consumers", "put", "stock", "--keep", "--sliding=false", "--reason", "r", "--yes").Want(t, exit.OK, "", "no longer extend")
	got = f.mu.consumers["/stock"].GetPolicy()
	if got.GetSliding() || !got.GetEventTimeRequired() {
		t.Errorf("policy after --keep = %v, want sliding off and the event time still required", got)
	}
	f.apply("consumers: [{name: stock, on_too_old: OLD}]").Want(t, exit.Usage, "", "REFUSE or GRANT")
}
