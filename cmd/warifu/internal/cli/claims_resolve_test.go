package cli

import (
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// A claim is in doubt when its lease expired without a completion and the policy forbids another
// attempt. --unfinished lets `claims resolve` also complete a claim that is in progress or released.
func TestResolveNeedsAFlagUnlessTheClaimIsInDoubt(t *testing.T) {
	t.Parallel()
	// The values are the exit codes without and with --unfinished.
	for state, want := range map[warifuv1.State]struct{ plain, unfinished int }{
		warifuv1.State_STATE_IN_DOUBT:    {exit.OK, exit.OK},
		warifuv1.State_STATE_IN_PROGRESS: {exit.Conflict, exit.OK},
		warifuv1.State_STATE_RELEASED:    {exit.Conflict, exit.OK},
		warifuv1.State_STATE_COMPLETED:   {exit.OK, exit.OK}, // the server compares the results
		warifuv1.State_STATE_FORGOTTEN:   {exit.Conflict, exit.Conflict},
		warifuv1.State_STATE_ABSENT:      {exit.NotFound, exit.NotFound},
	} {
		for flag, code := range map[string]int{"--unfinished=false": want.plain, "--unfinished": want.unfinished} {
			t.Run(state.String()+flag, func(t *testing.T) {
				t.Parallel()
				f := newPopulatedFake(t)
				if state != warifuv1.State_STATE_ABSENT {
					f.mu.claims = []*warifuv1.ClaimRecord{{Consumer: "c", EventId: "e", State: state, Fence: 5}}
				}
				// The error suggests the flag if it would have changed the result.
				hint := ""
				if code != want.unfinished {
					hint = "--unfinished"
				}
				f.run("claims", "resolve", flag, "--reason", "r", "--yes", "c", "e").Want(t, code, "", hint)
				all := f.takeRequests()
				sent, ok := all[len(all)-1].message.(*warifuv1.ResolveClaimRequest)
				if ok != (code == exit.OK) || ok && (sent.GetExpectedState() != state || sent.GetExpectedFence() != 5) {
					t.Errorf("ResolveClaim request = %v, want one only on success, expecting the claim's state and fence 5", sent)
				}
			})
		}
	}
}
