package cli

import (
	"strings"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// The fake, like an older server, ignores the action and actor filters.
func TestAuditListFiltersWhatAnOlderServerDoesNot(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.mu.entries = []*warifuv1.AuditEntry{
		{Actor: "k1 (bob@example.com)", Action: "key.create", Target: "other-actor"},
		{Actor: "k1 (8f3a, Alice Smith)", Action: "claim.retry", Target: "other-action"},
		{Actor: "k1 (8f3a, Alice Smith)", Action: "key.revoke", Target: "wanted"},
	}
	got := f.run("audit", "list", "--action", "KEY.", "--actor", "alice", "--limit", "1")
	if got.Code != 0 || !strings.Contains(got.Stdout, "wanted") || strings.Contains(got.Stdout, "other-") {
		t.Errorf("result = %+v, want only the entry that matches both filters", got)
	}
}
