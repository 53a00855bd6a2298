package cli

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/server/interceptor"
)

func newFakeWithConsumers(t *testing.T, n int) *fakeAPI {
	t.Helper()
	f := newFakeAPI(t)
	for i := range n {
		name := fmt.Sprintf("c%04d", i)
		f.mu.consumers["/"+name] = &warifuv1.Consumer{Name: name, Version: 1}
	}
	return f
}

func namesIn(t *testing.T, text string) []string {
	t.Helper()
	var rows []struct{ Name string }
	if err := json.Unmarshal([]byte(text), &rows); err != nil {
		t.Fatalf("%v: %s", err, text)
	}
	var names []string
	for _, r := range rows {
		names = append(names, r.Name)
	}
	return names
}

func TestListJoinsAllPagesUpToTheLimit(t *testing.T) {
	t.Parallel()
	f := newFakeWithConsumers(t, 1203)
	got := namesIn(t, f.run("consumers", "list", "-o", "json").Stdout)
	if len(got) != 1203 || got[0] != "c0000" || got[1202] != "c1202" {
		t.Errorf("got %d names starting with %v, want 1203 from c0000 to c1202", len(got), got[:1])
	}
	if calls := f.takeMethodNames(); calls != "ListConsumers ListConsumers ListConsumers" {
		t.Errorf("calls = %q, want one ListConsumers for each of 3 pages", calls)
	}
	// Each row maps a --limit to the page sizes requested. A page holds at most 500 rows.
	for limit, sizes := range map[int][]uint32{1: {1}, 500: {500}, 501: {500, 1}, 1203: {500, 500, 203}} {
		got := namesIn(t, f.run("consumers", "list", "-o", "json", "--limit", fmt.Sprint(limit)).Stdout)
		all := f.takeRequests()
		if len(got) != limit || len(all) != len(sizes) {
			t.Errorf("--limit %d: %d names with %d requests, want %d in %d", limit, len(got), len(all), limit, len(sizes))
			continue
		}
		for i, r := range all {
			if size := r.message.(*warifuv1.ListConsumersRequest).GetPageSize(); size != sizes[i] {
				t.Errorf("--limit %d: page %d has %d rows, want %d", limit, i, size, sizes[i])
			}
		}
	}
}

func TestPageSizePrintsOnePageAndTheNextToken(t *testing.T) {
	t.Parallel()
	f := newFakeWithConsumers(t, 5)
	var page struct {
		Consumers     []struct{ Name string }
		NextPageToken string
	}
	seen := ""
	args := []string{"consumers", "list", "-o", "json", "--page-size", "2"}
	for range 3 {
		page.NextPageToken, page.Consumers = "", nil
		if err := json.Unmarshal([]byte(f.run(args...).Stdout), &page); err != nil {
			t.Fatal(err)
		}
		for _, c := range page.Consumers {
			seen += c.Name + " "
		}
		args = []string{"consumers", "list", "-o", "json", "--page-size", "2", "--page-token", page.NextPageToken}
	}
	if seen != "c0000 c0001 c0002 c0003 c0004 " || page.NextPageToken != "" {
		t.Errorf("names = %q, last token = %q; want c0000 to c0004 and no token", seen, page.NextPageToken)
	}
	// A table prints the next token on stderr. --page-size and --limit exclude each other.
	f.run("consumers", "list", "--page-size", "2").Want(t, exit.OK, "c0001", "--page-token 2")
	f.run("consumers", "list", "--page-size", "2", "--limit", "2").Want(t, exit.Usage, "", "none of the others can be")
}

func TestEmptyListPrintsAnEmptyJSONArray(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	for _, args := range []string{"tenants list", "consumers list", "keys list", "audit list", "findings list", "claims list", "context list"} {
		got := f.run(append(strings.Fields(args), "-o", "json")...)
		if got.Code != exit.OK || got.Stdout != "[]\n" {
			t.Errorf("%s: result = %+v, want success and []", args, got)
		}
	}
}

func TestListRetriesAndNeverPrintsAPartialResult(t *testing.T) {
	t.Parallel()
	f := newFakeWithConsumers(t, 600)
	// The first page succeeds (nil), and replies for the second are lost. A call gets three tries.
	f.failNext("ListConsumers", nil, lostReplyError())
	if got := namesIn(t, f.run("consumers", "list", "-o", "json").Stdout); len(got) != 600 {
		t.Errorf("got %d names after one lost reply, want 600", len(got))
	}
	f.failNext("ListConsumers", nil, lostReplyError(), lostReplyError(), lostReplyError())
	got := f.run("consumers", "list", "-o", "json")
	if got.Code != exit.Unavailable || got.Stdout != "" {
		t.Errorf("result after three lost replies = %+v, want exit.Unavailable and no output", got)
	}
}

func TestPagingFailsWhenTheServerRepeatsAToken(t *testing.T) {
	t.Parallel()
	requests := 0
	_, _, err := client.Collect(0, func(uint32, string) (*warifuv1.ListKeysResponse, error) {
		requests++
		return &warifuv1.ListKeysResponse{Keys: []*warifuv1.Key{{}}, NextPageToken: "again"}, nil
	}, (*warifuv1.ListKeysResponse).GetKeys)
	if err == nil || requests != 2 {
		t.Errorf("error = %v after %d requests, want an error after 2", err, requests)
	}
}

func TestTablesShowTheFieldsAndEscapeControlCharacters(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	f.mu.entries = []*warifuv1.AuditEntry{{At: timestamppb.New(fakeNow), Actor: "key1", Action: "tenant.suspend", Target: "shop", Reason: "\x1b[2Jgone"}}
	f.mu.keys[0].ExpiresAt, f.mu.keys[1].RevokedAt = timestamppb.New(fakeNow), timestamppb.New(fakeNow)
	// Each row maps a command to text that its table must contain. The values are the fake's data.
	for args, want := range map[string][]string{
		"tenants list":            {"ID", "shop", "ACTIVE", "yes"},
		"tenants get shop":        {"retained-keys-max    1000", "live-leases-max", "default", "version"},
		"consumers list":          {"inventory", "4h", "9h", "HOLD", "FAIL_CLOSED", "LABELS", "loadtest,stock"},
		"consumers get inventory": {"redelivery_window        4h", "attempts_max             5", "lease_max                -", "labels                   loadtest,stock"},
		"keys list":               {"key1", "expired", "revoked", "shop's"},
		"audit list":              {"2026-11-30T12:00:00Z", "tenant.suspend", `"\x1b[2Jgone"`},
		"usage":                   {"retained_keys", "42", "100", "none", "(others)", "1.5 MiB", "10737418240 (10 GiB)"},
		"findings list":           {"f1", "ann"},
		"jobs list":               {"tenant.purge", "RUNNING", "5 of 9"},
		"claims list":             {"inventory", "a-1", "IN_DOUBT", "78"},
	} {
		got := f.run(strings.Fields(args)...)
		for _, text := range want {
			if got.Code != exit.OK || !strings.Contains(got.Stdout, text) {
				t.Errorf("%s lacks %q: %+v", args, text, got)
			}
		}
		if strings.Contains(got.Stdout, "\x1b") {
			t.Errorf("%s: an escape reaches the terminal: %q", args, got.Stdout)
		}
	}
}

func TestYAMLOutputUsesTheAPIFieldNames(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	var row struct {
		Version string   `yaml:"version"`
		Labels  []string `yaml:"labels"`
		Policy  struct {
			RedeliveryWindow string `yaml:"redeliveryWindow"`
		} `yaml:"policy"`
	}
	got := f.run("consumers", "get", "inventory", "-o", "yaml")
	if err := yaml.Unmarshal([]byte(got.Stdout), &row); err != nil || row.Version != "3" || len(row.Labels) != 2 || row.Policy.RedeliveryWindow != "14400s" {
		t.Errorf("parsed %+v (error %v) from %q, want version 3, 2 labels and redeliveryWindow 14400s", row, err, got.Stdout)
	}
}

func TestNewKeyIsPrintedOnceAndOnlyToStdout(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	got := f.run("keys", "create", "--scope", "read", "--reason", "r")
	got.Want(t, exit.OK, "WARIFU_API_KEY=wf_live_key1_secret_sum\n", "")
	if strings.Count(got.Stdout, "secret_sum") != 1 || strings.Contains(got.Stderr, "secret_sum") {
		t.Errorf("result = %+v, want the secret once on stdout and not on stderr", got)
	}
	got = f.run("keys", "create", "--scope", "read", "--reason", "r", "--dry-run")
	if got.Code != exit.OK || strings.Contains(got.Stdout, "WARIFU_API_KEY") || !strings.Contains(got.Stdout, "no key was created") {
		t.Errorf("dry run = %+v, want success and no key", got)
	}
	f.run("keys", "rotate", "none", "--reason", "r").Want(t, exit.NotFound, "", "key none not found")
	f.run("keys", "rotate", "key1", "--reason", "r", "-o", "json").Want(t, exit.OK, `"secret": "wf_live_key9_secret_sum"`, "")
}

func TestEventIDIsMatchedExactlyNotByPrefix(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	f.mu.claims = []*warifuv1.ClaimRecord{{Consumer: "c", EventId: "a-1", State: warifuv1.State_STATE_IN_DOUBT, Fence: 1}}
	f.run("claims", "forget", "c", "a", "--reason", "r", "--yes").Want(t, exit.NotFound, "", "no claim found for event a ")
	if calls := f.takeMethodNames(); calls != "ListClaims" {
		t.Errorf("calls = %q, want only ListClaims", calls)
	}
}

// ":4" is Cobra's directive not to complete file names. It ends every completion.
func TestShellCompletionListsNamesFromTheServer(t *testing.T) {
	t.Parallel()
	f := newPopulatedFake(t)
	f.completionTimeout = clitest.Timeout
	// Each row maps a partly typed command to the end of its suggestions.
	for args, want := range map[string]string{
		"consumers get ":                      "inventory\n:4\n",
		"consumers get x":                     ":4\n",
		"consumers get inventory ":            ":4\n",
		"tenants suspend ":                    "shop\n:4\n",
		"keys revoke ":                        "key1\nkey2\tshop's\n:4\n",
		"claims retry inv":                    "inventory\n:4\n",
		"claims list --consumer inv":          "inventory\n:4\n",
		"usage --tenant sh":                   "shop\n:4\n",
		"claims retry-all x --states IN_D":    "IN_DOUBT\nCOMPLETED\nFORGOTTEN\n:4\n",
		"consumers put x --on-lease-loss REG": "REGRANT\nHOLD\n:4\n",
	} {
		got := f.run(append([]string{"__complete"}, strings.Split(args, " ")...)...)
		if got.Code != exit.OK || !strings.HasSuffix(got.Stdout, want) {
			t.Errorf("%s: %+v, want %q", args, got, want)
		}
	}
	// A server that hangs, or a missing key, gives no suggestions and no error.
	f.completionTimeout = 0 // the default
	f.mu.blockListConsumers = make(chan struct{})
	defer close(f.mu.blockListConsumers)
	f.run("__complete", "consumers", "get", "--timeout", "10m", "").Want(t, exit.OK, ":4\n", "")
	f.env = []string{"XDG_CONFIG_HOME=" + f.home} // no key
	f.run("__complete", "tenants", "get", "").Want(t, exit.OK, ":4\n", "")
}

// The hash is the first 8 bytes of the event ID's HMAC-SHA-256.
// hashOfOrder1 was computed with another program.
func TestClaimsHashPrintsTheKeyedHashOfAnEventID(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	path := f.keyFile("0123456789abcdef")
	f.run("claims", "hash", "order-1", "--key-file", path).Want(t, exit.OK, hashOfOrder1+"\n", "")
	f.env = append(f.env, "WARIFU_LOG_HASH_KEY_FILE="+path)
	f.run("claims", "hash", "order-1", "-o", "json").Want(t, exit.OK, `"hash": "`+hashOfOrder1+`"`, "")
	f.run("claims", "hash", "order-1", "--key-file", f.keyFile("short")).Want(t, exit.Usage, "", "at least 16")
	f.env = nil
	f.run("claims", "hash", "order-1").Want(t, exit.Usage, "", "--key-file is required")
}

const hashOfOrder1 = "b50d76ee9190799b"

// The command and the server also reject the same short keys.
func TestClaimsHashAgreesWithTheServerLogHash(t *testing.T) {
	t.Parallel()
	f := newFakeAPI(t)
	key := strings.Repeat("k", interceptor.EventHashKeyBytesMin)
	f.run("claims", "hash", "order-1", "--key-file", f.keyFile(key)).Want(t, exit.OK, interceptor.EventHash([]byte(key), "order-1")+"\n", "")

	short := f.keyFile(key[1:])
	f.run("claims", "hash", "order-1", "--key-file", short).Want(t, exit.Usage, "", "at least 16")
	f.run("config", "print", "--effective", "--log-hash-key-file", short).Want(t, exit.Usage, "", "15 bytes")
}
