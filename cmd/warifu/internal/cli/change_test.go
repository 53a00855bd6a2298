package cli

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// destructiveCommands need confirmation. Each row has the command, the text to type, the calls sent
// before the prompt, and the call sent after confirmation. "(dry)" marks a dry run. The updates
// rename the tenant, tighten a quota or weaken the consumer's protection against duplicates.
var destructiveCommands = []struct {
	args, confirmation        string
	previewCalls, changeCalls string
}{
	{"tenants suspend shop", "shop", "GetTenant SuspendTenant(dry)", "SuspendTenant"},
	{"tenants delete shop", "shop", "GetTenant DeleteTenant(dry)", "DeleteTenant"},
	{"tenants update shop --name store", "shop", "GetTenant UpdateTenant(dry)", "UpdateTenant"},
	{"tenants update shop --in-doubt-max 4", "shop", "GetTenant UpdateTenant(dry)", "UpdateTenant"},
	{"tenants update shop --live-leases-max 9", "shop", "GetTenant UpdateTenant(dry)", "UpdateTenant"},
	{"consumers delete inventory", "inventory", "GetConsumer DeleteConsumer(dry)", "DeleteConsumer"},
	{"consumers put inventory --keep --retention 8h", "inventory", "GetConsumer PutConsumer(dry)", "PutConsumer"},
	{"consumers put inventory --keep --redelivery-window 1h", "inventory", "GetConsumer PutConsumer(dry)", "PutConsumer"},
	{"consumers put inventory --keep --on-lease-loss REGRANT", "inventory", "GetConsumer PutConsumer(dry)", "PutConsumer"},
	{"consumers put inventory --keep --on-unavailable FAIL_OPEN", "inventory", "GetConsumer PutConsumer(dry)", "PutConsumer"},
	{"keys revoke key2", "key2", "ListKeys RevokeKey(dry)", "RevokeKey"},
	{"keys rotate key2 --overlap 0s", "key2", "ListKeys RotateKey(dry)", "RotateKey"},
	{"results shred --consumer inventory", "inventory", "GetConsumer ShredResults(dry)", "ShredResults"},
	{"results shred --all --tenant shop", "shop", "GetTenant ShredResults(dry)", "ShredResults"},
	{"claims resolve inventory a", "a", "ListClaims", "ResolveClaim"},
	{"claims retry inventory a", "a", "ListClaims", "ResolveClaim"},
	{"claims forget inventory a", "a", "ListClaims", "ForgetClaim"},
	{"claims retry-all inventory --states IN_DOUBT", "inventory", "ResolveClaims(dry)", "ResolveClaims"},
	{"claims forget-all inventory --states IN_DOUBT", "inventory", "ResolveClaims(dry)", "ResolveClaims"},
	{"claims resolve-all inventory --states IN_DOUBT", "inventory", "ResolveClaims(dry)", "ResolveClaims"},
}

func TestDestructiveCommandsNeedTheNameTypedOrYes(t *testing.T) {
	t.Parallel()
	for _, c := range destructiveCommands {
		t.Run(c.args, func(t *testing.T) {
			t.Parallel()
			f := newPopulatedFake(t)
			f.mu.bulkPages = []*warifuv1.ResolveClaimsResponse{{Matched: 2, Changed: 2}}
			args := append(strings.Fields(c.args), "--reason", "why")
			for _, try := range []struct {
				name string
				Run  func() clitest.Outcome
				code int
				want string // the calls that the server must receive
			}{
				{"no terminal", func() clitest.Outcome { return f.run(args...) }, exit.Declined, c.previewCalls},
				{"another name", func() clitest.Outcome { return f.runAtTerminal("yes\n", args...) }, exit.Declined, c.previewCalls},
				{"nothing typed", func() clitest.Outcome { return f.runAtTerminal("\n", args...) }, exit.Declined, c.previewCalls},
				{"end of input", func() clitest.Outcome { return f.runAtTerminal("", args...) }, exit.Declined, c.previewCalls},
				{"dry run", func() clitest.Outcome { return f.run(append(args, "--dry-run")...) }, exit.OK, c.previewCalls},
				{"dry run, yes", func() clitest.Outcome { return f.run(append(args, "--dry-run", "--yes")...) }, exit.OK, c.previewCalls},
				{"the name", func() clitest.Outcome { return f.runAtTerminal(c.confirmation+"\n", args...) }, exit.OK, c.previewCalls + " " + c.changeCalls},
			} {
				got := try.Run()
				if calls := f.takeMethodNames(); got.Code != try.code || calls != try.want {
					t.Errorf("%s: code %d after %q, want %d after %q\n%s", try.name, got.Code, calls, try.code, try.want, got.Stderr)
				}
			}
			f = newPopulatedFake(t)
			f.mu.bulkPages = []*warifuv1.ResolveClaimsResponse{{Matched: 2, Changed: 2}}
			f.run(append(args, "-y")...).Want(t, exit.OK, "", "")
			if gotCalls := f.takeMethodNames(); gotCalls != c.previewCalls+" "+c.changeCalls {
				t.Errorf("with --yes: calls = %q, want %q", gotCalls, c.previewCalls+" "+c.changeCalls)
			}
		})
	}
}

func TestHarmlessCommandsRunWithoutConfirmation(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"tenants resume shop":                            "GetTenant ResumeTenant",
		"tenants update shop --note new":                 "GetTenant UpdateTenant",
		"tenants update shop --retained-keys-max 2000":   "GetTenant UpdateTenant",
		"tenants create paper":                           "CreateTenant",
		"consumers put inventory --keep --retention 9d":  "GetConsumer PutConsumer",
		"consumers put paper --on-unavailable FAIL_OPEN": "GetConsumer PutConsumer(dry) PutConsumer",
		"keys create --scope read":                       "CreateKey",
		"keys rotate key2":                               "ListKeys RotateKey",
		"findings resolve f1":                            "ListFindings UpdateFinding",
		"data-keys rotate":                               "RotateDataKey",
	} {
		f := newPopulatedFake(t)
		got := f.run(append(strings.Fields(args), "--reason", "why")...)
		if calls := f.takeMethodNames(); got.Code != exit.OK || calls != want {
			t.Errorf("%s: code %d after %q, want %q\n%s", args, got.Code, calls, want, got.Stderr)
		}
	}
}

func TestConsequenceIsShownBeforeTheConfirmationPrompt(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	got := f.runAtTerminal("no\n", "tenants", "delete", "shop", "--reason", "why")
	before, _, prompted := strings.Cut(got.Stderr, "Type shop to confirm: ")
	if !prompted || !strings.Contains(before, "42 retained records, 3 active leases, 1 in doubt") || !strings.Contains(before, "a note of the server") {
		t.Errorf("result = %+v, want the counts and the server's note before the prompt", got)
	}
}

func TestMissingReasonIsPromptedForAtATerminal(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	f.runAtTerminal("  they left \nshop\n", "tenants", "delete", "shop").Want(t, exit.OK, "DELETING", "Reason for the audit log")
	all := f.takeRequests()
	if reason := changeIn(all[len(all)-1].message).GetReason(); reason != "they left" {
		t.Errorf("reason = %q, want the typed text without surrounding spaces", reason)
	}
	f.runAtTerminal("\n", "tenants", "resume", "shop").Want(t, exit.Usage, "", "--reason")
}

// In the fake, the tenant has version 4 and the claim has fencing token 77.
func TestStaleExpectedVersionOrFenceIsAConflict(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	f.run("tenants", "delete", "shop", "--reason", "r", "--yes", "--expected-version", "3").Want(t, exit.Conflict, "", "CONFLICT")
	if calls := f.takeMethodNames(); calls != "GetTenant DeleteTenant(dry)" { // GetTenant supplies the tenant's ID
		t.Errorf("calls = %q, want GetTenant and a dry run only", calls)
	}
	f.run("claims", "retry", "inventory", "a", "--reason", "r", "--yes", "--expected-fence", "76").Want(t, exit.Conflict, "", "token 77, not 76")
	if gotCalls := f.takeMethodNames(); gotCalls != "ListClaims" {
		t.Errorf("calls = %q, want only ListClaims", gotCalls)
	}
}

func TestLostChangeIsTriedThreeTimesWithOneChangeID(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.failNext("CreateTenant", lostReplyError(), lostReplyError())
	f.run("tenants", "create", "paper", "--reason", "r").Want(t, exit.OK, "paper", "")
	ids := map[string]int{}
	for _, r := range f.takeRequests() {
		ids[changeIn(r.message).GetChangeId()]++
	}
	if len(ids) != 1 || ids[""] != 0 {
		t.Errorf("requests by change ID = %v, want one non-empty ID", ids)
	}
	f.failNext("CreateTenant", lostReplyError(), lostReplyError(), lostReplyError(), lostReplyError())
	got := f.run("tenants", "create", "ink", "--reason", "r")
	sent := f.takeRequests()
	got.Want(t, exit.Unavailable, "", "--change-id "+changeIn(sent[0].message).GetChangeId())
	if len(sent) != 3 {
		t.Errorf("%d tries, want 3", len(sent))
	}
}

func TestRejectedChangeIsNotRetriedAndGivesNoRetryHint(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	full := apiError(warifuv1.Reason_REASON_QUOTA_EXCEEDED)
	f.failNext("CreateTenant", full)
	got := f.run("tenants", "create", "paper", "--reason", "r")
	got.Want(t, exit.Quota, "", "QUOTA")
	if strings.Contains(got.Stderr, "--change-id") {
		t.Errorf("stderr = %q, want no --change-id hint", got.Stderr)
	}
	if calls := f.takeMethodNames(); calls != "CreateTenant" {
		t.Errorf("calls = %q, want one CreateTenant", calls)
	}
}

func TestErrorReasonsMapToExitCodes(t *testing.T) {
	t.Parallel()
	var remote client.Flags
	remote.Bind(&system.System{Environ: []string{"WARIFU_URL=http://x"}}, &cobra.Command{})
	for reason, code := range map[warifuv1.Reason]int{
		warifuv1.Reason_REASON_INVALID_FIELD: exit.Usage, warifuv1.Reason_REASON_UNAUTHENTICATED: exit.Denied,
		warifuv1.Reason_REASON_PERMISSION_DENIED: exit.Denied, warifuv1.Reason_REASON_UNKNOWN_CONSUMER: exit.Usage,
		warifuv1.Reason_REASON_NOT_FOUND: exit.NotFound, warifuv1.Reason_REASON_ALREADY_EXISTS: exit.Conflict,
		warifuv1.Reason_REASON_CONFLICT: exit.Conflict, warifuv1.Reason_REASON_PRECONDITION: exit.Precondition,
		warifuv1.Reason_REASON_TENANT_SUSPENDED: exit.Precondition, warifuv1.Reason_REASON_QUOTA_EXCEEDED: exit.Quota,
		warifuv1.Reason_REASON_INVALID_PAGE_TOKEN: exit.Usage, warifuv1.Reason_REASON_INTERNAL: exit.Failed,
		warifuv1.Reason_REASON_STORE_FULL: exit.Unavailable, warifuv1.Reason_REASON_CLOCK_SUSPECT: exit.Unavailable,
	} {
		if got := exit.CodeOf(remote.WrapError(apiError(reason))); got != code {
			t.Errorf("%s: %d, want %d", reason, got, code)
		}
	}
	if got := exit.CodeOf(remote.WrapError(connect.NewError(connect.CodeUnimplemented, "no"))); got != exit.Failed {
		t.Errorf("exit code for an error without a reason = %d, want exit.Failed", got)
	}
}

func TestBulkCommandCountsAllPagesBeforeChangingAny(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	// The pages match 2 + 0 + 3 = 5 claims. 4 are changed, and 1 changed concurrently (MovedOn).
	f.mu.bulkPages = []*warifuv1.ResolveClaimsResponse{{Matched: 2, Changed: 2}, {}, {Matched: 3, Changed: 2, MovedOn: 1}}
	got := f.run("claims", "retry-all", "inventory", "--states", "IN_DOUBT", "--reason", "r", "--yes", "-o", "json")
	got.Want(t, exit.Conflict, `"changed": 4`, "1 claims changed concurrently")
	if !strings.Contains(got.Stderr, "5 claims of inventory match") {
		t.Errorf("stderr = %q, want a count of 5 matches", got.Stderr)
	}
	if calls := f.takeMethodNames(); calls != strings.Repeat("ResolveClaims(dry) ", 3)+"ResolveClaims ResolveClaims" {
		t.Errorf("calls = %q, want 3 dry runs and then a change for each page with matches", calls)
	}
}

func TestBulkCommandAsksAgainAfterEachRound(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	f.mu.bulkPages = []*warifuv1.ResolveClaimsResponse{{Matched: 250_000, Changed: 250_000}, {Matched: 3, Changed: 3}}
	args := []string{"claims", "forget-all", "inventory", "--states", "COMPLETED", "--reason", "r"}
	f.runAtTerminal("inventory\nno\n", args...).Want(t, exit.Declined, "", "stopped after 250000 claims")
	if calls := f.takeMethodNames(); calls != "ResolveClaims(dry) ResolveClaims ResolveClaims(dry)" {
		t.Errorf("calls = %q, want only the first round changed", calls)
	}
	f.run(append(args, "--yes")...).Want(t, exit.OK, "250003", "")
	f.run(append(args, "--dry-run")...).Want(t, exit.OK, "250003", "250003 claims")
}

func TestBulkChangeIsResentAfterALostReply(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	f.mu.bulkPages = []*warifuv1.ResolveClaimsResponse{{Matched: 2, Changed: 2}}
	f.failNext("ResolveClaims", nil, lostReplyError()) // nil lets the dry run succeed
	args := []string{"claims", "retry-all", "inventory", "--states", "IN_DOUBT", "--reason", "r", "--yes"}
	f.run(args...).Want(t, exit.OK, "", "")
	if calls := f.takeMethodNames(); calls != "ResolveClaims(dry) ResolveClaims ResolveClaims" {
		t.Errorf("calls = %q, want a dry run, the change and one resend", calls)
	}
	f.failNext("ResolveClaims", nil, lostReplyError(), lostReplyError(), lostReplyError())
	f.run(args...).Want(t, exit.Unavailable, "", "run the command again")
}
