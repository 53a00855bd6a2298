package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// twoTenants is a file for `warifu apply`. On an empty server it makes 4 changes: it creates 2
// tenants and 2 consumers.
const twoTenants = `
tenants:
  - name: shop
    strict: true
    note: team shop
    quotas: {retained_keys_max: 1000}
    consumers:
      - name: inventory
        redelivery_window: 4h
        on_lease_loss: HOLD
      - name: payments
        on_unavailable: FAIL_OPEN
        note: cards
  - name: paper
`

func (f *fakeAPI) writeApplyFile(text string) string {
	f.t.Helper()
	path := filepath.Join(f.t.TempDir(), "warifu.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		f.t.Fatal(err)
	}
	return path
}

// apply runs `warifu apply` with a reason on a file that contains text.
func (f *fakeAPI) apply(text string, more ...string) clitest.Outcome {
	return f.run(append([]string{"apply", "-f", f.writeApplyFile(text), "--reason", "why"}, more...)...)
}

// takeChanges is takeMethodNames without reads and dry runs.
func (f *fakeAPI) takeChanges() string {
	var out []string
	for name := range strings.FieldsSeq(f.takeMethodNames()) {
		if !strings.HasPrefix(name, "Get") && !strings.HasPrefix(name, "List") && name != "DryRunChanges" && !strings.HasSuffix(name, "(dry)") {
			out = append(out, name)
		}
	}
	return strings.Join(out, " ")
}

func TestApplyCreatesAndUpdatesOnlyWhatDiffers(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.apply(twoTenants).Want(t, exit.OK, "applied 4 changes", "+ consumer shop/inventory")
	if got := f.takeChanges(); got != "CreateTenant PutConsumer PutConsumer CreateTenant" {
		t.Errorf("changes = %q, want shop, its two consumers and then paper created", got)
	}
	if c := f.mu.consumers["shop/inventory"]; c.GetPolicy().GetRedeliveryWindow().AsDuration() != 4*time.Hour ||
		c.GetPolicy().GetOnLeaseLoss() != warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD {
		t.Errorf("consumer = %v, want a 4h redelivery window and HOLD", c)
	}
	if tt := f.mu.tenants["shop"]; !tt.GetStrictConsumers() || tt.GetQuotas().GetRetainedKeysMax() != 1000 || tt.GetNote() != "team shop" {
		t.Errorf("tenant = %v, want strict, 1000 retained keys and the note", tt)
	}
	f.run("apply", "-f", f.writeApplyFile(twoTenants)).Want(t, exit.OK, "no change", "") // no reason is needed
	if got := f.takeChanges(); got != "" {
		t.Errorf("changes of the second run = %q, want none", got)
	}
	longer := strings.Replace(twoTenants, "4h", "6h", 1)
	f.apply(longer).Want(t, exit.OK, "applied 1 change", "redelivery_window: 4h -> 6h")
	if got := f.takeChanges(); got != "PutConsumer" {
		t.Errorf("changes = %q, want PutConsumer", got)
	}
	wider := strings.Replace(longer, "1000", "2000", 1)
	f.apply(wider, "-o", "json").Want(t, exit.OK, `"field": "retained-keys-max"`, "")
	if got := f.takeChanges(); got != "UpdateTenant" {
		t.Errorf("changes = %q, want UpdateTenant", got)
	}
}

// A tenant's own API key may not call the tenant methods.
func TestApplyOfTopLevelConsumersNeedsNoTenantCalls(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	const own = "consumers:\n  - name: inventory\n    retention: 3d\n"
	f.runPiped(own, "apply", "-f", "-", "--reason", "r").Want(t, exit.OK, "applied 1 change", "+ consumer inventory")
	f.runPiped(own, "apply", "-f", "-").Want(t, exit.OK, "no change", "")
	if calls := f.takeMethodNames(); strings.Contains(calls, "Tenant") {
		t.Errorf("calls = %q, want no tenant method", calls)
	}
	f.runPiped(own, "apply", "-f", "-", "--reason", "r", "--tenant", "shop").Want(t, exit.OK, "applied 1 change", "shop/inventory")
	if f.mu.consumers["shop/inventory"] == nil {
		t.Error("the consumer was not created in the tenant that --tenant names")
	}
}

func TestApplyTreatsEquivalentValuesAsUnchanged(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.mu.consumers["/a"] = &warifuv1.Consumer{Name: "a", Version: 1, Policy: &warifuv1.ConsumerPolicy{
		OnLeaseLoss: 1, OnUnavailable: 1, // the defaults, REGRANT and FAIL_CLOSED
		RedeliveryWindow: durationpb.New(36 * time.Hour), LeaseMax: durationpb.New(90 * time.Minute),
	}}
	f.mu.consumers["/b"] = &warifuv1.Consumer{Name: "b", Version: 1}
	f.run("apply", "-f", f.writeApplyFile("consumers:\n  - {name: a, redelivery_window: 1d12h, lease_max: 1h30m, retention: 0s}\n  - {name: b, on_lease_loss: REGRANT}\n")).
		Want(t, exit.OK, "no change", "")
}

func TestApplyConfirmsDeletionsAndWeakerSettings(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.apply(twoTenants).Want(t, exit.OK, "", "")
	f.mu.consumers["shop/old"] = &warifuv1.Consumer{Name: "old", Version: 9}
	f.mu.consumers["ink/other"] = &warifuv1.Consumer{Name: "other", Version: 9}
	f.mu.tenants["ink"] = &warifuv1.Tenant{Name: "ink", Version: 1}
	_ = f.takeRequests()
	// Only --prune deletes the undeclared consumer. That, a shorter window and a lower quota all need confirmation.
	f.apply(twoTenants).Want(t, exit.OK, "no change", "")
	f.apply(twoTenants, "--prune").Want(t, exit.Declined, "", "- consumer shop/old")
	f.apply(strings.Replace(twoTenants, "4h", "3h", 1)).Want(t, exit.Declined, "", "shortened")
	f.apply(strings.Replace(twoTenants, "1000", "999", 1)).Want(t, exit.Declined, "", "may be rejected")
	f.runAtTerminal("no\n", "apply", "-f", f.writeApplyFile(twoTenants), "--prune", "--reason", "r").Want(t, exit.Declined, "", "Type apply")
	if got := f.takeChanges(); got != "" {
		t.Fatalf("changes without a confirmation = %q, want none", got)
	}
	// The fake reports 42 retained records for every change.
	f.run("apply", "-f", f.writeApplyFile(twoTenants), "--prune", "--dry-run").Want(t, exit.OK, "would apply 1 change", "42 retained records")
	if got := f.takeChanges(); got != "" {
		t.Fatalf("changes of a dry run = %q, want none", got)
	}
	f.runAtTerminal("apply\n", "apply", "-f", f.writeApplyFile(twoTenants), "--prune", "--reason", "r").Want(t, exit.OK, "applied 1 change", "42 retained records")
	if got := f.takeChanges(); got != "DeleteConsumer" {
		t.Errorf("changes = %q, want DeleteConsumer", got)
	}
	if f.mu.tenants["ink"] == nil || f.mu.consumers["ink/other"] == nil {
		t.Error("--prune deleted from the tenant ink, which the file does not name")
	}
}

// An absent or null list prunes nothing. An empty list prunes everything.
func TestApplyPrunesOnlyListsThatTheFileDeclares(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	for _, name := range []string{"shop", "paper"} {
		f.mu.tenants[name] = &warifuv1.Tenant{Name: name, Version: 1}
		f.mu.consumers[name+"/old"] = &warifuv1.Consumer{Name: "old", Version: 3}
	}
	f.mu.consumers["/own"] = &warifuv1.Consumer{Name: "own", Version: 3}
	for _, text := range []string{"tenants: [{name: shop}, {name: paper}]\n", "tenants:\n  - name: shop\n    consumers:\n"} {
		f.apply(text, "--prune", "--yes").Want(t, exit.OK, "no change", "")
	}
	const empty = "tenants: [{name: shop, consumers: []}, {name: paper}]\n"
	f.apply(empty).Want(t, exit.OK, "no change", "")
	f.apply(empty, "--prune").Want(t, exit.Declined, "", "- consumer shop/old")
	if got := f.takeChanges(); got != "" {
		t.Fatalf("changes without a confirmation or without a list = %q, want none", got)
	}
	f.apply(empty, "--prune", "--yes").Want(t, exit.OK, "applied 1 change", "")
	f.apply("consumers: []\n", "--prune", "--yes").Want(t, exit.OK, "applied 1 change", "- consumer own")
	if f.mu.consumers["shop/old"] != nil || f.mu.consumers["/own"] != nil || f.mu.consumers["paper/old"] == nil {
		t.Errorf("consumers = %v, want only paper/old", f.mu.consumers)
	}
}

func TestApplyChangesNothingIfItsDryRunIsRejected(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.mu.tenants["shop"] = &warifuv1.Tenant{Name: "shop", Version: 1}
	// The first change updates the tenant.
	f.mu.refused = []*warifuv1.RefusedChange{{Index: 1, Error: &warifuv1.ItemError{Code: "invalid_argument"}}}
	got := f.apply(twoTenants)
	got.Want(t, exit.Usage, "", "nothing was changed")
	if !strings.Contains(got.Stderr, "consumer shop/inventory: ") {
		t.Errorf("stderr = %q, want it to name the rejected consumer", got.Stderr)
	}
	if got := f.takeChanges(); got != "" {
		t.Errorf("changes = %q, want none", got)
	}
}

func TestApplyResumesAfterAPartialFailure(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	// The third change, the consumer payments, fails. The next run applies it and the fourth.
	f.failNext("PutConsumer", nil, apiError(warifuv1.Reason_REASON_CONFLICT))
	f.apply(twoTenants).Want(t, exit.Conflict, "", "applied 2 of 4 changes")
	ids := map[string]bool{}
	for _, r := range f.takeRequests() {
		if c := changeIn(r.message); c != nil && !c.GetDryRun() {
			ids[c.GetChangeId()] = true
		}
	}
	if len(ids) != 3 {
		t.Errorf("change IDs = %v, want a different one for each of the 3 changes sent", ids)
	}
	f.apply(twoTenants).Want(t, exit.OK, "applied 2 changes", "")
	f.apply(twoTenants).Want(t, exit.OK, "no change", "")
}

func TestApplyJSONListsEachStepAndWhetherItIsDone(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	var steps []struct {
		Action, Consumer string
		Done             bool
	}
	if err := json.Unmarshal([]byte(f.apply(twoTenants, "-o", "json", "--dry-run").Stdout), &steps); err != nil {
		t.Fatal(err)
	}
	if len(steps) != 4 || steps[1].Action != "create" || steps[1].Consumer != "inventory" || steps[1].Done {
		t.Errorf("steps = %+v, want 4, the second a pending creation of inventory", steps)
	}
	if err := json.Unmarshal([]byte(f.apply(twoTenants, "-o", "json").Stdout), &steps); err != nil || !steps[3].Done {
		t.Errorf("error %v, steps %+v; want the last step done", err, steps)
	}
	f.apply(twoTenants, "-o", "json").Want(t, exit.OK, "[]\n", "")
}

func TestApplyRejectsInvalidFilesBeforeAnyRequest(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	for text, wantStderr := range map[string]string{
		"":                                    "declares no tenants",
		"tenants:":                            "declares no tenants",
		"consumers:\n  - nam: x":              "nam",
		"consumers:\n  - {}":                  "name",
		"consumers: [{name: x}, {name: x}]":   "more than once",
		"tenants: [{name: x}, {name: x}]":     "more than once",
		"tenants: [{name: x, retention: 1h}]": "retention",
		"consumers: [{name: x, retention: 3 dys}, {name: y, on_lease_loss: keep}]": "REGRANT or HOLD",
		"consumers: []\n---\nconsumers: []":                                        "second YAML document",
	} {
		got := f.apply(text)
		if got.Code != exit.Usage || !strings.Contains(got.Stderr, wantStderr) {
			t.Errorf("%q: %+v, want %q", text, got, wantStderr)
		}
	}
	f.run("apply", "-f", "none", "--reason", "r").Want(t, exit.Usage, "", "none")
	if calls := f.takeMethodNames(); calls != "" {
		t.Errorf("calls = %q, want none", calls)
	}
}

func TestApplyRejectsATenantThatIsBeingDeleted(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.mu.tenants["shop"] = &warifuv1.Tenant{Name: "shop", State: warifuv1.TenantState_TENANT_STATE_DELETING, Version: 2}
	f.apply(twoTenants).Want(t, exit.Precondition, "", "being deleted")
	if got := f.takeChanges(); got != "" {
		t.Errorf("changes = %q, want none", got)
	}
}

func TestApplyComparesLabelsAsASetAndValidatesThem(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.mu.consumers["/a"] = &warifuv1.Consumer{Name: "a", Version: 1, Labels: []string{"loadtest", "stock"}}
	for text, wantOutput := range map[string]string{
		"consumers: [{name: a, labels: [stock, loadtest]}]": "no change",
		"consumers: [{name: a, labels: [stock]}]":           "labels: loadtest,stock -> stock",
		"consumers: [{name: a}]":                            "labels: loadtest,stock -> -",
	} {
		if got := f.run("apply", "-f", f.writeApplyFile(text), "--dry-run", "--reason", "r"); got.Code != exit.OK || !strings.Contains(got.Stdout+got.Stderr, wantOutput) {
			t.Errorf("%s: result = %+v, want success and %q", text, got, wantOutput)
		}
	}
	f.apply("consumers: [{name: a, labels: [x, stock]}, {name: b, labels: [one]}]").Want(t, exit.OK, "applied 2 changes", "")
	if a, b := f.mu.consumers["/a"].GetLabels(), f.mu.consumers["/b"].GetLabels(); len(a) != 2 || len(b) != 1 {
		t.Errorf("labels of a = %q, of b = %q; want 2 and 1", a, b)
	}
	_ = f.takeRequests()
	// All validation errors are reported together.
	bad := f.apply("consumers: [{name: a, labels: [A, b, b], on_too_old: OLD}, {name: c, labels: [-]}]")
	for _, wantStderr := range []string{"labels[0] must be", "labels[2] repeats labels[1]", "REFUSE or GRANT", `consumer "c": labels[0]`} {
		bad.Want(t, exit.Usage, "", wantStderr)
	}
	if calls := f.takeMethodNames(); calls != "" {
		t.Errorf("calls for an invalid file = %q, want none", calls)
	}
}

func TestApplyChangesNothingOnAServerThatLacksACall(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.failNext("DryRunChanges", connect.NewError(connect.CodeUnimplemented, "no"))
	f.apply(twoTenants).Want(t, exit.Failed, "", client.ErrOldServer.Error())
	if got := f.takeChanges(); got != "" {
		t.Errorf("changes = %q, want none", got)
	}
}
