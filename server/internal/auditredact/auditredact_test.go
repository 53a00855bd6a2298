package auditredact

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestRedactRemovesOnlyTheEvent(t *testing.T) {
	t.Parallel()
	order := Event{Consumer: "a/b", ID: "order-17", References: []string{"key of order-17"}, Until: 100}
	short, every := Event{Consumer: "c", ID: "2", Until: 100}, Event{Until: claim.Never, every: true}
	const record = `{"action":"claim.retry","target":"a/b/order-17","reason":"k1 was paid","new":9007199254740993,
		"before":{"consumer":"a/b","eventId":"order-17","reference":"k1","operation":"POST /x","fence":"7"}}`
	const redactedRecord = `{"action":"claim.retry","target":"a/b/[erased]","reason":"[erased] was paid","new":9007199254740993,
		"before":{"consumer":"a/b","eventId":"[erased]","fence":"7"}}`
	for name, c := range map[string]struct {
		event     Event
		at        claim.Time
		doc, want string // want is empty if nothing may change
	}{
		"a record":             {order, 100, record, redactedRecord},
		"a record of a tenant": {every, 100, record, redactedRecord},
		"a later run":          {order, 101, record, ""},
		"an expired record": {
			order, 0, `{"action":"claim.forget.missed","target":"a/b/order-17","before":{"state":"STATE_ABSENT"}}`,
			`{"action":"claim.forget.missed","target":"a/b/[erased]","before":{"state":"STATE_ABSENT"}}`,
		},
		"a step": {
			short, 0, `{"action":"claim.retry_step","target":"c/2","reason":"no mail-bob after pay-bob",
				"before":{"consumer":"c","eventId":"2","steps":[{"name":"pay-bob"}]},"after":{"consumer":"c","eventId":"2","step":"mail-bob"}}`,
			`{"action":"claim.retry_step","target":"c/[erased]","reason":"no [erased] after [erased]",
				"before":{"consumer":"c","eventId":"[erased]"},"after":{"consumer":"c","eventId":"[erased]"}}`,
		},
		"an assignment": {
			short, 0, `{"action":"claim.assign","target":"c/2","reason":"2, not 12","after":{"consumer":"c","event_id":"2"}}`,
			`{"action":"claim.assign","target":"c/[erased]","reason":"[erased], not 12","after":{"consumer":"c","event_id":"[erased]"}}`,
		},
		"a finding's runs": {
			order, 101, `{"after":{"consumer":"a/b","details":"{\"s\":[{\"event_id\":\"order-17\"},{\"consumer\":\"z\",\"event_id\":\"order-17\"}]}"}}`,
			`{"after":{"consumer":"a/b","details":"{\"s\":[{\"event_id\":\"[erased]\"},{\"consumer\":\"z\",\"event_id\":\"order-17\"}]}"}}`,
		},
		"quotes": {
			order, 0, `{"actor":"order-17","reason":"order-17, order-170, 注文order-17の件","request_id":"key of order-17"}`,
			`{"actor":"order-17","reason":"[erased], order-170, 注文[erased]の件","request_id":"[erased]"}`,
		},
		"an ID that JSON escapes": {
			Event{Consumer: "c", ID: `<"é">`}, 0, `{"action":"claim.retry","target":"c/\u003c\"é\"\u003e"}`, `{"action":"claim.retry","target":"c/[erased]"}`,
		},
		"an ID inside the marker": {Event{Consumer: "c", ID: "erased"}, 0, `{"reason":"erased"}`, `{"reason":"[erased]"}`},
		"a short ID elsewhere":    {short, 0, `{"action":"claim.retry","target":"c/3","reason":"try 2"}`, ""},
		"another consumer":        {order, 0, `{"action":"claim.retry","target":"z/order-17","before":{"consumer":"z","eventId":"order-17"}}`, ""},
		"a consumer's name":       {every, 0, `{"action":"claim.erase","target":"a/b"}`, ""},
		"not JSON":                {order, 0, `order-17`, ""},
	} {
		e := &registry.AuditEntry{At: c.at}
		got, _ := c.event.redact(e, []byte(c.doc))
		if c.want == "" && string(got) != c.doc || c.want != "" && !reflect.DeepEqual(decode(got), decode([]byte(c.want))) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
		if again, held := c.event.redact(e, got); string(again) != string(got) || held.ids != nil {
			t.Errorf("%s: a second redaction gives %s, want no change", name, again)
		}
	}
}

func TestRedactedReasonStaysWithinTheLimit(t *testing.T) {
	t.Parallel()
	if got := (&Event{ID: "x"}).Reason(strings.Repeat("x ", registry.TextBytesMax/2)); len(got) > registry.TextBytesMax || strings.Contains(got, "x") {
		t.Errorf("reason = %q, want at most %d bytes without the ID", got, registry.TextBytesMax)
	}
}

// racingRegistry runs another erasure before the first swap.
type racingRegistry struct {
	registry.Registry
	race func()
}

func (r *racingRegistry) SwapAudit(ctx context.Context, e *registry.AuditEntry, doc []byte) (bool, error) {
	if race := r.race; race != nil {
		r.race = nil
		race()
	}
	return r.Registry.SwapAudit(ctx, e, doc)
}

func TestRacingErasuresBothApplyOnEveryPage(t *testing.T) {
	t.Parallel()
	reg, ctx := storagetest.NewRegistryModel(time.Now), t.Context()
	entries := slices.Repeat([]registry.AuditEntry{{Tenant: 1, Reason: "first-key and second-event"}}, registry.PageMax)
	entries = append(entries,
		registry.AuditEntry{Tenant: 1, Before: json.RawMessage(`{"consumer":"c","eventId":"first-event","reference":"first-key"}`)},
		registry.AuditEntry{Tenant: 2, Reason: "first-event"})
	for _, e := range entries {
		e.Actor, e.Action = "test", "test"
		if _, err := reg.Apply(ctx, registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{e}}); err != nil {
			t.Fatal(err)
		}
	}
	first := &Event{Consumer: "c", ID: "first-event"}
	log := Log{Tenant: 1, Registry: reg}
	if found, err := log.Find(ctx, first); err != nil || !found {
		t.Fatalf("Find = %v, %v; want true", found, err)
	}
	racing := Log{Tenant: 1, Registry: &racingRegistry{reg, func() {
		if err := log.Redact(ctx, &Event{Consumer: "c", ID: "second-event"}); err != nil {
			t.Error(err)
		}
	}}}
	if err := racing.Redact(ctx, first); err != nil {
		t.Fatal(err)
	}
	for tenant, want := range map[claim.TenantID]string{1: "501 entries, 0 with a name", 2: "1 entries, 1 with a name"} {
		all, named := 0, 0
		err := Log{Tenant: tenant, Registry: reg}.each(ctx, func(e *registry.AuditEntry) error {
			if all++; strings.Contains(string(e.Doc), "first-") || strings.Contains(string(e.Doc), "second-") {
				named++
			}
			return nil
		})
		if got := fmt.Sprintf("%d entries, %d with a name", all, named); err != nil || got != want {
			t.Errorf("tenant %d has %s (%v), want %s", tenant, got, err, want)
		}
	}
}

func TestPlatformLogLosesOnlyTheTenantsFindings(t *testing.T) {
	t.Parallel()
	reg := storagetest.NewRegistryModel(time.Now)
	c := registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{{Actor: "test", Action: "restore.mark", Reason: "order-17"}}}
	for _, tenant := range []int{2, 1} {
		c.Audit = append(c.Audit, registry.AuditEntry{
			Actor: "test", Action: "finding.update",
			After: fmt.Appendf(nil, `{"consumer":"c","details":"{\"tenant_id\":%d,\"sample\":[{\"event_id\":\"order-17\"}]}"}`, tenant),
		})
	}
	if _, err := reg.Apply(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	if err := (Log{Registry: reg, Tenant: 1}).Redact(t.Context(), &Event{Consumer: "c", ID: "order-17"}); err != nil {
		t.Fatal(err)
	}
	page, err := reg.Audit(t.Context(), registry.AuditQuery{Scope: registry.Installation(), Limit: registry.PageMax})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []bool{false, true, true} { // newest first
		if doc := string(page.Entries[i].Doc); strings.Contains(doc, "order-17") != want {
			t.Errorf("entry = %s, want the ID kept = %v", doc, want)
		}
	}
}
