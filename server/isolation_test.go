package server_test

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"uuid"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// services returns every service of the API, so that a new one is tested without being listed.
func services() []protoreflect.ServiceDescriptor {
	var out []protoreflect.ServiceDescriptor
	protoregistry.GlobalFiles.RangeFilesByPackage("warifu.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			out = append(out, file.Services().Get(i))
		}
		return true
	})
	slices.SortFunc(out, func(a, b protoreflect.ServiceDescriptor) int {
		return strings.Compare(string(a.Name()), string(b.Name()))
	})
	return out
}

// resourceNames holds a value for each kind of identifier in a request.
type resourceNames struct {
	tenant, consumer, event, attempt, key, finding, prefix string
	fence                                                  int64
	tokens                                                 map[string]string // page tokens, by the list request's type name
}

// dumpTenant returns everything that is stored for a tenant, as text.
func (in *installation) dumpTenant(id claim.TenantID) string {
	in.t.Helper()
	ctx := in.t.Context()
	all, err := in.registryStore.Load(ctx, 0)
	if err != nil {
		in.t.Fatal(err)
	}
	var out strings.Builder
	for _, r := range all.Tenants {
		if r.ID == id {
			fmt.Fprintf(&out, "%+v\n", r)
		}
	}
	for _, r := range all.Consumers {
		if r.Tenant == id {
			fmt.Fprintf(&out, "%+v\n", r)
		}
	}
	for _, r := range all.Keys {
		if r.Tenant == id {
			fmt.Fprintf(&out, "%+v\n", r)
		}
	}
	findings, err := in.registryStore.Findings(ctx, registry.FindingQuery{Scope: registry.Of(id), Limit: registry.PageMax})
	if err != nil {
		in.t.Fatal(err)
	}
	for _, f := range findings.Findings {
		fmt.Fprintf(&out, "%+v\n", f)
	}
	page, err := in.store.List(ctx, storage.List{Tenant: id, Limit: storage.ListLimitMax})
	if err != nil {
		in.t.Fatal(err)
	}
	for _, r := range page.Records {
		fmt.Fprintf(&out, "%+v\n", r)
	}
	for _, note := range orPanic(in.registryStore.Notes(ctx, registry.SessionNotePrefix)).Notes {
		fmt.Fprintln(&out, note.Name)
	}
	lines := strings.Split(out.String(), "\n") // rows come in no order
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// createVictimTenant creates the tenant whose data other tenants try to reach. It has every
// kind of resource, and at least two pages of each list. Its ID is 4, after the configured three.
func (in *installation) createVictimTenant() resourceNames {
	in.t.Helper()
	ctx := in.t.Context()
	made := in.createTenant("victim", map[string][]string{"victim": {"claim", "read", "resolve", "admin:tenant"}})
	n := resourceNames{tenant: "victim", consumer: "secret-consumer", event: "event-0", prefix: "event-", tokens: map[string]string{}}
	for i := range 3 {
		_, err := in.tenantAdmin("victim").PutConsumer(ctx, &warifuv1.PutConsumerRequest{Name: fmt.Sprintf("secret-consumer%.*s", i, "xx"), Change: changeAtVersion(0)})
		if err != nil {
			in.t.Fatal(err)
		}
		res, err := in.client("victim").Claim(ctx, &warifuv1.ClaimRequest{Consumer: n.consumer, EventId: fmt.Sprint("event-", i), AttemptId: attemptA})
		if err != nil {
			in.t.Fatal(err)
		}
		// A redelivery.
		if _, err := in.client("victim").Claim(ctx, &warifuv1.ClaimRequest{Consumer: n.consumer, EventId: fmt.Sprint("event-", i), AttemptId: attemptB}); err != nil {
			in.t.Fatal(err)
		}
		if i == 0 {
			n.attempt, n.fence = attemptA, res.GetGrant().GetFence()
		}
		f := registry.Finding{ID: registry.ID(uuid.New()), Tenant: 4, Kind: "test", State: registry.FindingAssigned, Consumer: n.consumer}
		if f.Tenant != 4 || made.GetId() != 4 {
			in.t.Fatalf("the victim is tenant %d, want 4", made.GetId())
		}
		if _, err := in.registryStore.Apply(ctx, registry.Change{ID: registry.ID(uuid.New()), Findings: []registry.Write[registry.Finding]{registry.Put(f)}}); err != nil {
			in.t.Fatal(err)
		}
		n.finding = f.ID.String()
		key, err := in.tenantAdmin("victim").CreateKey(ctx, &warifuv1.CreateKeyRequest{Scopes: []string{"claim"}, Change: changeAtVersion(0)})
		if err != nil {
			in.t.Fatal(err)
		}
		n.key = key.GetKey().GetId()
	}
	in.bindGroup("victim", n.consumer, "read")
	in.storeSession(n.consumer, "", n.consumer)
	in.storeSession(n.consumer, n.key)
	in.collectPageTokens(&n)
	in.storeWebhook(4)
	return n
}

// collectPageTokens stores a page token of each of the victim's lists.
func (in *installation) collectPageTokens(n *resourceNames) {
	in.t.Helper()
	ctx, a, c := in.t.Context(), in.tenantAdmin("victim"), in.adminClient("victim")
	take := func(name string, page interface{ GetNextPageToken() string }, err error) {
		in.t.Helper()
		if err != nil || page.GetNextPageToken() == "" {
			in.t.Fatalf("%s: no second page: %v", name, err)
		}
		n.tokens[name] = page.GetNextPageToken()
	}
	// Use the filters that fillRequest sets, so that only the tenant differs.
	claims, err := c.ListClaims(ctx, &warifuv1.ListClaimsRequest{
		Consumer: n.consumer, EventIdPrefix: n.prefix, PageSize: 1, States: []warifuv1.State{warifuv1.State_STATE_IN_PROGRESS},
	})
	take("ListClaimsRequest", claims, err)
	consumers, err := a.ListConsumers(ctx, &warifuv1.ListConsumersRequest{PageSize: 1, Prefix: n.consumer[:3]})
	take("ListConsumersRequest", consumers, err)
	keys, err := a.ListKeys(ctx, &warifuv1.ListKeysRequest{PageSize: 1})
	take("ListKeysRequest", keys, err)
	audit, err := a.ListAudit(ctx, &warifuv1.ListAuditRequest{PageSize: 1})
	take("ListAuditRequest", audit, err)
	findings, err := a.ListFindings(ctx, &warifuv1.ListFindingsRequest{PageSize: 1, Consumer: n.consumer, States: []warifuv1.FindingState{warifuv1.FindingState_FINDING_STATE_ASSIGNED}})
	take("ListFindingsRequest", findings, err)
	sessions, err := in.sessions("victim").ListSessions(ctx, &warifuv1.ListSessionsRequest{PageSize: 1, Search: n.consumer})
	take("ListSessionsRequest", sessions, err)
	// The victim has no token for these lists, so any token is invalid.
	for _, name := range []string{"ResolveClaimsRequest", "ListTenantsRequest", "ListJobsRequest", "PreviewRetentionRequest", "ListMonthlyUsageRequest"} {
		n.tokens[name] = n.tokens["ListClaimsRequest"]
	}
}

// absentNames returns names of the same shapes for things that do not exist.
func absentNames(like resourceNames) resourceNames {
	n := resourceNames{
		tenant: "nobody", consumer: "other--consumer", event: "thing-0", prefix: "thing-", attempt: uuid.New().String(), fence: like.fence + 17,
		key: randomText(len(like.key)), finding: hex.EncodeToString([]byte(randomText(16))), tokens: map[string]string{},
	}
	for list, token := range like.tokens {
		raw := make([]byte, base64.RawURLEncoding.DecodedLen(len(token)))
		_, _ = rand.Read(raw)
		n.tokens[list] = base64.RawURLEncoding.EncodeToString(raw)
	}
	return n
}

func randomText(n int) string { return strings.ToLower(rand.Text() + rand.Text())[:n] }

// fillRequest sets every identifying field of a request. An unknown field fails the test,
// so each new field must be added here. The fields tenant and page_token are set
// only if they are in with.
func (in *installation) fillRequest(m protoreflect.Message, n *resourceNames, with []protoreflect.Name) {
	in.t.Helper()
	list := string(m.Descriptor().Name())
	values := map[protoreflect.Name]any{
		"tenant": n.tenant, "consumer": n.consumer, "name": n.consumer, "event_id": n.event, "event_id_prefix": n.prefix, "prefix": n.consumer[:3],
		"attempt_id": n.attempt, "fence": n.fence, "expected_fence": n.fence, "recover_fence": n.fence, "id": n.key, "page_token": n.tokens[list],
		"reason": "r", "change_id": "", "new_name": "", "note": "", "environment": "", "assignee": "", "consumer_prefix": "",
		"content_type": "", "scheme": "s", "labels": "l", "expected_version": int64(1), "expected_id": int64(4), "scopes": "claim", "kind": "",
		"history_worker": "w", "history_trace_id": "", "history_operation": "POST /", "history_reference": "k", "reference": "", "month": "",
		"alias": n.consumer + "x", "step": "", // only the resolutions of a step accept one
	}
	values["group"], values["person"], values["search"] = n.consumer, n.consumer, n.consumer
	if list == "ListAuditRequest" {
		values["action"], values["actor"] = "consumer.", "" // the victim has such entries
	}
	values["encoding"] = ""
	values["url"] = "http://hook.example/" // refused before any lookup
	if list == "EndSessionsRequest" {
		values["id"] = "" // it excludes person
	}
	if list == "UpdateFindingRequest" {
		values["id"] = n.finding
	}
	if strings.HasSuffix(string(m.Descriptor().FullName()), "TenantRequest") {
		values["name"] = n.tenant
	}
	for _, name := range []protoreflect.Name{"tenant", "page_token"} {
		if !slices.Contains(with, name) {
			values[name] = "" // the caller's own tenant, or the first page
		}
	}
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		value, known := values[f.Name()]
		switch {
		case f.IsMap() || f.Kind() == protoreflect.BoolKind || f.Kind() == protoreflect.Uint32Kind || f.Kind() == protoreflect.DoubleKind:
		case f.Kind() == protoreflect.BytesKind:
			m.Set(f, protoreflect.ValueOfBytes(bytes.Repeat([]byte{1}, 32)))
		case f.Name() == "outcomes": // this filter would exclude the victim's claims
		case f.Kind() == protoreflect.EnumKind && f.IsList():
			m.Mutable(f).List().Append(protoreflect.ValueOfEnum(2))
		case f.Kind() == protoreflect.EnumKind:
			m.Set(f, protoreflect.ValueOfEnum(2))
		case f.Kind() == protoreflect.MessageKind && strings.HasPrefix(string(f.Message().FullName()), "google."):
		case f.Kind() == protoreflect.MessageKind && f.IsList():
			list := m.Mutable(f).List()
			element := list.AppendMutable()
			in.fillRequest(element.Message(), n, with)
		case f.Kind() == protoreflect.MessageKind && f.Name() != "record" && f.Name() != "policy":
			in.fillRequest(m.Mutable(f).Message(), n, with)
		case f.Kind() == protoreflect.MessageKind:
		case f.IsList():
			m.Mutable(f).List().Append(protoreflect.ValueOf(value))
		case f.Kind() == protoreflect.Int64Kind && strings.HasPrefix(string(m.Descriptor().FullName()), "warifu.v1.Quotas"):
		case !known:
			in.t.Fatalf("%s: unknown field; add a value for it to fillRequest", f.FullName())
		default:
			m.Set(f, protoreflect.ValueOf(value))
		}
	}
	if c := m.Descriptor().Fields().ByName("result_sha256"); c != nil {
		m.Clear(c)
		m.Clear(m.Descriptor().Fields().ByName("result_omitted"))
	}
}

// randomFields matches JSON fields whose values differ in every installation.
var randomFields = regexp.MustCompile(`"(secret|id|attemptId|changeId|fence|requestId|value|debug)":"[^"]*"`)

// keyIDs appear in audit logs, as actors and targets.
var keyIDs = regexp.MustCompile(`\b[0-9a-hjkmnp-tv-z]{16}\b`)

// normalize replaces echoed names and random values in a response with placeholders.
func (n *resourceNames) normalize(t *testing.T, body string) string {
	t.Helper()
	var b bytes.Buffer
	if err := json.Compact(&b, []byte(body)); err != nil {
		t.Fatalf("%q: %v", body, err)
	}
	out := b.String()
	for i, text := range []string{n.consumer, n.event, n.attempt, n.key, n.finding, n.tenant, n.prefix, fmt.Sprint(n.fence)} {
		out = strings.ReplaceAll(out, text, fmt.Sprintf("(%d)", i))
	}
	return keyIDs.ReplaceAllString(randomFields.ReplaceAllString(out, `"$1":"*"`), "(key)")
}
