package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// newPopulatedFake returns a fake with a tenant, a consumer, keys, claims and a finding, which is
// a problem recorded for an operator.
func newPopulatedFake(t *testing.T) *fakeAPI {
	t.Helper()
	f := newFakeAPI(t)
	f.mu.tenants["shop"] = &warifuv1.Tenant{
		Id: 7, Name: "shop", State: warifuv1.TenantState_TENANT_STATE_ACTIVE, StrictConsumers: true, Note: "n", Version: 4,
		Quotas: &warifuv1.Quotas{RetainedKeysMax: 1000, InDoubtMax: 5},
	}
	f.mu.consumers["/inventory"] = &warifuv1.Consumer{Name: "inventory", Version: 3, Note: "stock", Labels: []string{"loadtest", "stock"}, Policy: &warifuv1.ConsumerPolicy{
		OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD, OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED,
		RedeliveryWindow: durationpb.New(4 * time.Hour), Retention: durationpb.New(9 * time.Hour), AttemptsMax: 5,
	}}
	f.mu.keys = []*warifuv1.Key{{Id: "key1", Version: 1}, {Id: "key2", Version: 6, Note: "shop's", Scopes: []string{"claim"}}}
	f.mu.findings = []*warifuv1.Finding{{Id: "f1", Assignee: "ann", Version: 2}}
	f.mu.claims = []*warifuv1.ClaimRecord{
		{Consumer: "inventory", EventId: "a", State: warifuv1.State_STATE_IN_DOUBT, Fence: 77},
		{Consumer: "inventory", EventId: "a-1", State: warifuv1.State_STATE_COMPLETED, Fence: 78},
	}
	return f
}

// change(n) expects version n, which the command reads from the populated fake.
// Bare numbers in enum fields are the protobuf values of the names in the arguments. Those in
// Resolution and Action stand for the subcommand: resolve, retry or forget. Without --limit, PageSize
// comes from the command's default.
func TestEachAdminCommandSendsTheExpectedRequest(t *testing.T) {
	t.Parallel()
	change := func(version int64) *warifuv1.Change { return &warifuv1.Change{Reason: "why", ExpectedVersion: version} }
	hold, open := warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD, warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN
	closed := warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED
	refuse := warifuv1.OnTooOld_ON_TOO_OLD_REFUSE
	regrant := warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT
	succeeded := &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED}
	for _, c := range []struct {
		args string
		want proto.Message
	}{
		{"tenants create paper --strict --note n --items-per-second 9", &warifuv1.CreateTenantRequest{
			Name: "paper", StrictConsumers: true, Note: "n", Quotas: &warifuv1.Quotas{ItemsPerSecond: 9}, Change: change(0),
		}},
		{"tenants update shop --live-leases-max 10 --yes", &warifuv1.UpdateTenantRequest{
			Name: "shop", StrictConsumers: true, Note: "n", Change: change(4),
			Quotas: &warifuv1.Quotas{RetainedKeysMax: 1000, InDoubtMax: 5, LiveLeasesMax: 10},
		}},
		{"tenants update shop --strict=false --note= --name store --yes --expected-version 4", &warifuv1.UpdateTenantRequest{
			Name: "shop", NewName: "store", Quotas: &warifuv1.Quotas{RetainedKeysMax: 1000, InDoubtMax: 5}, Change: change(4),
		}},
		{"tenants suspend shop --yes", &warifuv1.SuspendTenantRequest{Name: "shop", Change: change(4)}},
		{"tenants resume shop", &warifuv1.ResumeTenantRequest{Name: "shop", Change: change(4)}},
		{"tenants delete shop --yes", &warifuv1.DeleteTenantRequest{Name: "shop", ExpectedId: 7, Change: change(4)}},
		{"consumers put payments --tenant shop --redelivery-window 1d --retention 3d12h --lease-default 10s --lease-max 1h --hold-max 2h --attempts-max 3 " +
			"--result-bytes-max 9 --digest-required --accept-no-common-scheme --on-lease-loss HOLD --on-unavailable FAIL_OPEN --accept-hold-fail-open --note n " +
			"--sliding --on-too-old GRANT --event-time-required --label b,c --label a",
			&warifuv1.PutConsumerRequest{Tenant: "shop", Name: "payments", Note: "n", Labels: []string{"b", "c", "a"}, Change: change(0), Policy: &warifuv1.ConsumerPolicy{
				OnLeaseLoss: hold, OnUnavailable: open, AcceptHoldFailOpen: true, RedeliveryWindow: durationpb.New(24 * time.Hour),
				Retention: durationpb.New(84 * time.Hour), LeaseDefault: durationpb.New(10 * time.Second), LeaseMax: durationpb.New(time.Hour),
				HoldMax: durationpb.New(2 * time.Hour), AttemptsMax: 3, ResultBytesMax: 9, DigestRequired: true, AcceptNoCommonScheme: true,
				Sliding: true, OnTooOld: warifuv1.OnTooOld_ON_TOO_OLD_GRANT, EventTimeRequired: true,
			}}},
		{"consumers put inventory --keep --retention 10h", &warifuv1.PutConsumerRequest{
			Name: "inventory", Note: "stock", Labels: []string{"loadtest", "stock"}, Change: change(3), Policy: &warifuv1.ConsumerPolicy{
				OnLeaseLoss: hold, OnUnavailable: closed, RedeliveryWindow: durationpb.New(4 * time.Hour), Retention: durationpb.New(10 * time.Hour), AttemptsMax: 5,
				OnTooOld: refuse,
			},
		}},
		{"consumers put inventory --keep --label=", &warifuv1.PutConsumerRequest{
			Name: "inventory", Note: "stock", Change: change(3), Policy: &warifuv1.ConsumerPolicy{
				OnLeaseLoss: hold, OnUnavailable: closed, RedeliveryWindow: durationpb.New(4 * time.Hour), Retention: durationpb.New(9 * time.Hour), AttemptsMax: 5,
				OnTooOld: refuse,
			},
		}},
		{"consumers put inventory --yes", &warifuv1.PutConsumerRequest{
			Name: "inventory", Change: change(3), Policy: &warifuv1.ConsumerPolicy{OnLeaseLoss: regrant, OnUnavailable: closed, OnTooOld: refuse},
		}},
		{"consumers delete inventory --yes", &warifuv1.DeleteConsumerRequest{Name: "inventory", Change: change(3)}},
		{"keys create --tenant shop --scope Claim,READ --consumer-prefix inv --expires 90d --note n --env test", &warifuv1.CreateKeyRequest{
			Tenant: "shop", Scopes: []string{"claim", "read"}, ConsumerPrefix: "inv", Note: "n", Environment: "test", Change: change(0),
			ExpiresAt: timestamppb.New(fakeNow.Add(90 * 24 * time.Hour)),
		}},
		{"keys rotate key2 --overlap 2h --env live", &warifuv1.RotateKeyRequest{Id: "key2", Overlap: durationpb.New(2 * time.Hour), Environment: "live", Change: change(6)}},
		{"keys revoke key2 --yes", &warifuv1.RevokeKeyRequest{Id: "key2", Change: change(6)}},
		{"keys revoke key2 --yes --expected-version 5", &warifuv1.RevokeKeyRequest{Id: "key2", Change: change(5)}},
		{"audit list --tenant shop --from 7d --until 2026-11-30T00:00:00Z --limit 20", &warifuv1.ListAuditRequest{
			Tenant: "shop", From: timestamppb.New(fakeNow.Add(-7 * 24 * time.Hour)), Until: timestamppb.New(fakeNow.Add(-12 * time.Hour)), PageSize: 20,
		}},
		{"audit list --action key. --actor alice", &warifuv1.ListAuditRequest{Action: "key.", Actor: "alice", PageSize: 100}},
		{"usage --tenant shop", &warifuv1.GetUsageRequest{Tenant: "shop"}},
		{"findings list --state open,assigned", &warifuv1.ListFindingsRequest{PageSize: 500, States: []warifuv1.FindingState{1, 2}}},
		{"findings assign f1 --to bob", &warifuv1.UpdateFindingRequest{Id: "f1", State: 2, Assignee: "bob", Change: change(2)}},
		{"findings resolve f1", &warifuv1.UpdateFindingRequest{Id: "f1", State: 3, Assignee: "ann", Change: change(2)}},
		{"jobs list --state RUNNING", &warifuv1.ListJobsRequest{States: []warifuv1.JobState{2}, PageSize: 500}},
		{"results shred --consumer inventory --yes", &warifuv1.ShredResultsRequest{Consumer: "inventory", Change: change(3)}},
		{"results shred --all --tenant shop --yes", &warifuv1.ShredResultsRequest{Tenant: "shop", Change: change(4)}},
		{"data-keys rotate --tenant shop", &warifuv1.RotateDataKeyRequest{Tenant: "shop", Change: change(0)}},
		{"claims list --tenant shop --consumer inventory --prefix a --state in_doubt --age 36h --limit 7", &warifuv1.ListClaimsRequest{
			Tenant: "shop", Consumer: "inventory", EventIdPrefix: "a", States: []warifuv1.State{4}, AgeMin: durationpb.New(36 * time.Hour), PageSize: 7,
		}},
		{"claims list --outcome rejected,SUCCEEDED --attempts-min 2", &warifuv1.ListClaimsRequest{
			Outcomes: []warifuv1.Outcome{2, 1}, AttemptsMin: 2, PageSize: 50,
		}},
		{"claims get inventory a --tenant shop", &warifuv1.ListClaimsRequest{Tenant: "shop", Consumer: "inventory", EventIdPrefix: "a", PageSize: 1}},
		{"claims resolve inventory a --yes --result done --content-type text/plain --metadata by=ann --outcome rejected", &warifuv1.ResolveClaimRequest{
			Consumer: "inventory", EventId: "a", Resolution: 1, ExpectedFence: 77, ExpectedState: warifuv1.State_STATE_IN_DOUBT, Reason: "why",
			Completion: &warifuv1.Completion{Outcome: 2, Result: []byte("done"), ContentType: "text/plain", Metadata: map[string]string{"by": "ann"}},
		}},
		{"claims retry inventory a --yes --tenant shop", &warifuv1.ResolveClaimRequest{
			Tenant: "shop", Consumer: "inventory", EventId: "a", Resolution: 2, ExpectedFence: 77, ExpectedState: warifuv1.State_STATE_IN_DOUBT, Reason: "why",
		}},
		{"claims forget inventory a-1 --yes --expected-fence 78", &warifuv1.ForgetClaimRequest{
			Consumer: "inventory", EventId: "a-1", ExpectedFence: 78, ExpectedState: warifuv1.State_STATE_COMPLETED, Reason: "why",
		}},
		{"claims resolve-all inventory --yes --states IN_DOUBT --prefix x --age 7d", nil}, // nothing matches: nothing is changed
		{"claims retry-all inventory --dry-run --states IN_DOUBT,RELEASED", &warifuv1.ResolveClaimsRequest{
			Consumer: "inventory", States: []warifuv1.State{4, 3}, Action: 1, Reason: "why", DryRun: true,
		}},
		{"claims forget-all inventory --dry-run --states COMPLETED --outcomes REJECTED --attempts-min 3", &warifuv1.ResolveClaimsRequest{
			Consumer: "inventory", States: []warifuv1.State{5}, Action: 2, Reason: "why", DryRun: true, Outcomes: []warifuv1.Outcome{2}, AttemptsMin: 3,
		}},
		{"claims resolve-all inventory --dry-run --states IN_DOUBT --age 1h --prefix x", &warifuv1.ResolveClaimsRequest{
			Consumer: "inventory", States: []warifuv1.State{4}, Action: 3, Reason: "why", DryRun: true, Completion: succeeded, EventIdPrefix: "x",
			AgeMin: durationpb.New(time.Hour),
		}},
	} {
		t.Run(strings.ReplaceAll(c.args, "/", "_"), func(t *testing.T) {
			t.Parallel()
			f := newPopulatedFake(t)
			args := strings.Fields(c.args)
			if hasFlag(t, args, "reason") {
				args = append(args, "--reason", "why")
			}
			f.run(args...).Want(t, exit.OK, "", "")
			f.wantLastRequest(c.want)
		})
	}
}

// hasFlag reports whether the command that args select has the named flag.
func hasFlag(t *testing.T, args []string, name string) bool {
	t.Helper()
	root := Root()
	cmd, _, err := root.Find(args)
	if err != nil {
		t.Fatal(err)
	}
	return cmd.Flags().Lookup(name) != nil
}

// wantLastRequest compares the last request with want, ignoring its random change ID.
// A nil want expects a bulk dry run, which only counts.
func (f *fakeAPI) wantLastRequest(want proto.Message) {
	f.t.Helper()
	all := f.takeRequests()
	if len(all) == 0 {
		f.t.Fatal("the command sent no request")
	}
	last := all[len(all)-1].message
	if want == nil {
		if b, ok := last.(*warifuv1.ResolveClaimsRequest); !ok || !b.GetDryRun() {
			f.t.Fatalf("last request = %v, want a dry run of ResolveClaims", last)
		}
		return
	}
	if c := changeIn(last); c != nil {
		if len(c.GetChangeId()) != 36 {
			f.t.Errorf("change ID = %q, want a UUID", c.GetChangeId())
		}
		c.ChangeId = ""
	}
	if !proto.Equal(last, want) {
		f.t.Errorf("got  %T %v\nwant %T %v", last, last, want, want)
	}
}

func TestInvalidArgumentsAreRejectedBeforeAnyRequest(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	long := strings.Repeat("x", client.ReasonBytesMax+1)
	for _, c := range []struct {
		args       []string
		wantStderr string
	}{
		{[]string{"tenants"}, "requires a subcommand"},
		{[]string{"tenants", "create", "x"}, "--reason"},
		{[]string{"tenants", "create", "x", "--reason", long}, "1-1024"},
		{[]string{"tenants", "create", "x", "--reason", "r", "--change-id", "7"}, "UUID"},
		{[]string{"tenants", "update", "x", "--reason", "r"}, "nothing to change"},
		{[]string{"tenants", "delete", "x", "--reason", "r", "--expected-version", "-1"}, "--expected-version must be at least 1"},
		{[]string{"consumers", "put", "x", "--reason", "r", "--on-lease-loss", "KEEP"}, "REGRANT or HOLD"},
		{[]string{"consumers", "put", "x", "--reason", "r", "--on-unavailable", "MAYBE"}, "FAIL_OPEN"},
		{[]string{"consumers", "put", "x", "--reason", "r", "--retention", "3 dys"}, "retention"},
		{[]string{"consumers", "put", "x", "--reason", "r", "--label", "a,A", "--label", "a"}, "labels[1] must be"},
		{[]string{"consumers", "put", "x", "--reason", "r", "--label", "a,A", "--label", "a"}, "labels[2] repeats labels[0]"},
		{[]string{"consumers", "list", "--limit", "-1"}, "--limit"},
		{[]string{"consumers", "list", "--page-size", "501"}, "between 1 and 500"},
		{[]string{"consumers", "list", "--page-size", "0"}, "between 1 and 500"},
		{[]string{"consumers", "list", "-o", "xml"}, "table, json or yaml"},
		{[]string{"keys", "create", "--reason", "r"}, "--scope"},
		{[]string{"keys", "create", "--reason", "r", "--scope", "read", "--expires", "soon"}, "--expires"},
		{[]string{"keys", "revoke", "--reason", "r", fakeKey}, "not the whole key"},
		{[]string{"keys", "rotate", "--reason", "r", "k", "--overlap", "long"}, "--overlap"},
		{[]string{"audit", "list", "--from", "yesterday"}, "--from"},
		{[]string{"findings", "list", "--state", "UNSPECIFIED"}, "OPEN, ASSIGNED, RESOLVED"},
		{[]string{"findings", "assign", "f1", "--reason", "r"}, "--to"},
		{[]string{"jobs", "list", "--state", "LOST"}, "PENDING"},
		{[]string{"results", "shred", "--reason", "r"}, "--consumer, or --all"},
		{[]string{"results", "shred", "--reason", "r", "--all"}, "--tenant"},
		{[]string{"claims", "list", "--state", "ABSENT"}, "IN_DOUBT"},
		{[]string{"claims", "list", "--age", "old"}, "--age"},
		{[]string{"claims", "list", "--outcome", "MAYBE"}, "--outcome"},
		{[]string{"claims", "forget-all", "c", "--reason", "r", "--states", "COMPLETED", "--outcomes", "MAYBE"}, "--outcomes"},
		{[]string{"claims", "retry-all", "c", "--reason", "r"}, "--states"},
		{[]string{"claims", "retry-all", "c", "--reason", "r", "--states", "DOUBT"}, "--states"},
		{[]string{"claims", "resolve", "c", "e", "--reason", "r", "--outcome", "MAYBE"}, "SUCCEEDED, REJECTED"},
		{[]string{"claims", "resolve", "c", "e", "--reason", "r", "--result-file", "none"}, "none"},
		{[]string{"claims", "forget", "c", "e"}, "--reason"},
		{[]string{"apply", "--reason", "r"}, "--file"},
	} {
		got := f.run(c.args...)
		if got.Code != exit.Usage || !strings.Contains(got.Stderr, c.wantStderr) {
			t.Errorf("%v: code %d, %q; want %d and %q", c.args, got.Code, got.Stderr, exit.Usage, c.wantStderr)
		}
		if strings.Contains(got.Stderr, fakeKey) {
			t.Errorf("%v: stderr reveals the API key: %q", c.args, got.Stderr)
		}
		if calls := f.takeMethodNames(); calls != "" {
			t.Errorf("%v: calls = %q, want none", c.args, calls)
		}
	}
}

func TestResultFileIsSentByteForByte(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	path := filepath.Join(t.TempDir(), "result")
	if err := os.WriteFile(path, []byte("\xff\x00\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.run("claims", "resolve", "inventory", "a", "--yes", "--reason", "r", "--result-file", path).Want(t, exit.OK, "COMPLETED", "IN_DOUBT")
	all := f.takeRequests()
	if got := all[len(all)-1].message.(*warifuv1.ResolveClaimRequest).GetCompletion().GetResult(); string(got) != "\xff\x00\n" {
		t.Errorf("result = %q, want the file's three bytes", got)
	}
}
