package server_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"uuid"

	"github.com/prometheus/client_golang/prometheus"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// Canaries are markers in what clients send. None may appear in telemetry or errors.
const (
	canaryEvent  = "CANARYevent"
	canaryBytes  = "CANARYbytes" // results and digests
	canaryMeta   = "CANARYmeta"
	canaryReason = "CANARYreason"
	canaryKey    = "CANARYkey"
	canaryOther  = "CANARYother"
)

// The formats of the metrics. OpenMetrics has everything that the text format has, and exemplars.
const (
	textMetrics = "text/plain"
	openMetrics = "application/openmetrics-text"
)

// leakDetector is an installation that searches its log, metrics, spans, audit log
// and error responses for canaries.
type leakDetector struct {
	*installation
	spans *tracetest.InMemoryExporter
	rows  *failingRegistry
	// faults counts the store and registry calls at which a fault was or could have been injected.
	faults atomic.Int64
}

// failingRegistry is a registry (the store of tenants, keys and the audit log) that a test can fail.
type failingRegistry struct {
	registry.Registry
	fault sharedError
	calls *atomic.Int64
}

func (f *failingRegistry) check() error {
	f.calls.Add(1)
	return f.fault.get()
}

func (f *failingRegistry) Load(ctx context.Context, since registry.Revision) (registry.Changes, error) {
	if err := f.check(); err != nil {
		return registry.Changes{}, err
	}
	return f.Registry.Load(ctx, since)
}

func (f *failingRegistry) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if err := f.check(); err != nil {
		return registry.Applied{}, err
	}
	return f.Registry.Apply(ctx, c)
}

func (f *failingRegistry) Audit(ctx context.Context, q registry.AuditQuery) (registry.AuditPage, error) {
	if err := f.check(); err != nil {
		return registry.AuditPage{}, err
	}
	return f.Registry.Audit(ctx, q)
}

func newLeakDetector(t *testing.T, opts ...option) *leakDetector {
	t.Helper()
	tr := &leakDetector{spans: tracetest.NewInMemoryExporter(), rows: &failingRegistry{}}
	tr.rows.calls = &tr.faults
	tr.installation = newInstallation(t, append(opts, func(c *server.Config) {
		c.Tracer = sdktrace.NewTracerProvider(sdktrace.WithSyncer(tr.spans))
		c.Registry = prometheus.NewRegistry() // a pedantic one is slow to gather
		tr.rows.Registry = c.Platform.Registry
		c.Platform.Registry = tr.rows
	})...)
	tr.createTenant("acme", map[string][]string{"acme": {"claim", "read", "resolve", "admin:tenant"}})
	_, err := tr.tenantAdmin("acme").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{Name: "orders", Change: changeAtVersion(0), Policy: &warifuv1.ConsumerPolicy{
		OnUnavailable: warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN,
	}})
	if err != nil {
		t.Fatal(err)
	}
	return tr
}

// completeWithCanaries completes an event with canaries in its result, and returns its fence.
func (tr *leakDetector) completeWithCanaries(event string) int64 {
	tr.t.Helper()
	m := claimRequest(event, attemptA)
	m.Digests = []*warifuv1.Digest{{Scheme: "s", Value: []byte(canaryBytes)}}
	res, err := tr.client("acme").Claim(tr.t.Context(), m)
	if err != nil || res.GetGrant() == nil {
		tr.t.Fatalf("claim = %v, %v, want a grant", res, err)
	}
	_, err = tr.client("acme").Complete(tr.t.Context(), &warifuv1.CompleteRequest{
		Consumer: "orders", EventId: event, AttemptId: attemptA, Fence: res.GetGrant().GetFence(),
		Completion: &warifuv1.Completion{
			Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: []byte(canaryBytes), ContentType: canaryMeta + "/type",
			Metadata: map[string]string{canaryMeta: canaryMeta},
		},
	})
	if err != nil {
		tr.t.Fatal(err)
	}
	return res.GetGrant().GetFence()
}

// plantCanaries puts a canary into every free-text field of a message. If all is set,
// it also overwrites the other strings, which makes the message invalid.
func plantCanaries(m protoreflect.Message, all bool) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsMap():
		case f.Kind() == protoreflect.MessageKind && f.IsList():
			for i := range v.List().Len() {
				plantCanaries(v.List().Get(i).Message(), all)
			}
		case f.Kind() == protoreflect.MessageKind:
			plantCanaries(v.Message(), all)
		case f.Kind() == protoreflect.StringKind && all && f.IsList():
			v.List().Set(0, protoreflect.ValueOfString(canaryOther+" \x1b\nx"))
		case f.Kind() == protoreflect.StringKind && all:
			m.Set(f, protoreflect.ValueOfString(canaryOther+" \x1b\nx"))
		}
		return true
	})
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch f.Name() {
		case "reason", "note", "assignee":
			if f.Kind() == protoreflect.StringKind { // a failure's note is bytes
				m.Set(f, protoreflect.ValueOfString(canaryReason))
			}
		case "content_type":
			m.Set(f, protoreflect.ValueOfString(canaryMeta+"/type"))
		}
		switch {
		case f.Kind() == protoreflect.BytesKind && f.Name() != "result_sha256" && !f.IsList():
			m.Set(f, protoreflect.ValueOfBytes([]byte(canaryBytes)))
		case f.IsMap() && f.MapKey().Kind() == protoreflect.StringKind && f.MapValue().Kind() == protoreflect.StringKind:
			m.Mutable(f).Map().Set(protoreflect.ValueOfString(canaryMeta).MapKey(), protoreflect.ValueOfString(canaryMeta))
		}
	}
}

// requests returns three requests: one as valid as possible, one with an invalid page
// token, and one with every string invalid.
func (tr *leakDetector) requests(method protoreflect.MethodDescriptor, fence int64) (out []protoreflect.Message) {
	for n := range 3 {
		things := resourceNames{
			tenant: "acme", consumer: "orders", event: canaryEvent, prefix: canaryEvent[:8], attempt: attemptA, key: "0123456789abcdef",
			finding: uuid.New().String(), fence: fence, tokens: map[string]string{string(method.Input().Name()): canaryOther},
		}
		var with []protoreflect.Name
		if n > 0 {
			with = []protoreflect.Name{"page_token"}
		}
		m := dynamicpb.NewMessage(method.Input())
		tr.fillRequest(m, &things, with)
		plantCanaries(m, n == 2)
		out = append(out, m)
	}
	return out
}

// call sends an HTTP request whose headers and query also contain canaries.
func (tr *leakDetector) call(w http.ResponseWriter, credential string, method protoreflect.MethodDescriptor, body io.Reader) {
	path := fmt.Sprintf("/%s/%s?%s", method.Parent().FullName(), method.Name(), canaryOther)
	req := httptest.NewRequestWithContext(tr.t.Context(), http.MethodPost, path, body)
	for name, value := range map[string]string{
		"Content-Type": "application/json", "Authorization": "Bearer " + credential, "X-Request-Id": canaryOther + " x", "User-Agent": canaryOther,
		"Traceparent": "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "Baggage": "a=" + canaryOther, "Cookie": canaryOther,
	} {
		req.Header.Set(name, value)
	}
	tr.server.Handler().ServeHTTP(w, req)
}

// brokenWriter is a connection whose every write panics.
type brokenWriter struct{ http.ResponseWriter }

func (brokenWriter) Write([]byte) (int, error) { panic("the writer is broken") }

// brokenReader is a connection that panics at the end of its data.
type brokenReader struct{ io.Reader }

func (b brokenReader) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err != nil {
		panic("the reader is broken")
	}
	return n, nil
}

// checkResponse sends a request and checks that no error or header echoes a canary.
func (tr *leakDetector) checkResponse(method protoreflect.MethodDescriptor, credential string, body []byte) {
	tr.t.Helper()
	w := httptest.NewRecorder()
	tr.call(w, credential, method, bytes.NewReader(body))
	text, err := io.ReadAll(w.Result().Body)
	if err != nil {
		tr.t.Fatal(err)
	}
	generated := bytes.HasPrefix(body, []byte("{")) && !bytes.HasPrefix(body, []byte(`{"`+canaryOther))
	if w.Code != http.StatusOK && generated {
		tr.wantNoCanary("an error", string(text))
	}
	if !generated { // this header returns the caller's own field names
		w.Header().Del("Warifu-Unknown-Fields")
	}
	if strings.Contains(fmt.Sprint(w.Header()), "CANARY") {
		tr.t.Errorf("the response headers contain a canary: %v", w.Header())
	}
}

// checkTelemetry searches the log, metrics, spans and audit log for canaries.
func (tr *leakDetector) checkTelemetry(metricFormats ...string) {
	tr.t.Helper()
	tr.wantNoCanary("the log", tr.log.String())
	for _, format := range metricFormats {
		req := httptest.NewRequestWithContext(tr.t.Context(), http.MethodGet, "/metrics", nil)
		req.Header.Set("Accept", format)
		w := httptest.NewRecorder()
		tr.server.MetricsHandler().ServeHTTP(w, req)
		tr.wantNoCanary("metrics as "+format, w.Body.String())
	}
	spans := tr.spans.GetSpans()
	if len(spans) == 0 || !strings.Contains(tr.log.String(), `"trace_id":"0af7651916cd43dd8448eb211c80319c"`) {
		tr.t.Error("nothing was traced")
	}
	tr.wantNoCanary("a span", fmt.Sprintf("%+v", spans))
	page, err := tr.installation.registryStore.Audit(tr.t.Context(), registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		tr.t.Fatal(err)
	}
	for _, e := range page.Entries {
		// The audit log is meant to record the event ID and the reason.
		tr.wantNoCanary("the audit log", strings.NewReplacer(canaryEvent, "", canaryReason, "").Replace(fmt.Sprintf("%s %s %s %s %s", e.Actor, e.Action, e.Target, e.Before, e.After)))
	}
}

// wantNoCanary checks that text contains no canary and no API key secret.
func (tr *leakDetector) wantNoCanary(where, text string) {
	tr.t.Helper()
	// The canary as text, in base64, and as %v prints bytes.
	for _, form := range append([]string{"CANARY", "Q0FOQVJZ", "67 65 78 65 82 89"}, keySecrets(tr.testServer)...) {
		at := strings.Index(text, form)
		if at < 0 {
			continue
		}
		tr.t.Errorf("%s leaks %q: …%s…", where, form, text[max(0, at-300):min(len(text), at+100)])
	}
}

// With its only concurrency slot taken, the server sheds calls. Every procedure is called.
func TestShedCallsLeakNoClientData(t *testing.T) {
	t.Parallel()
	tr := newLeakDetector(t, func(c *server.Config) { c.InFlightMax = 1 })
	fence := tr.completeWithCanaries(canaryEvent)
	entered, unblock := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(unblock) })
	defer release() // after a failure, the server could not stop otherwise
	var once sync.Once
	tr.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
		once.Do(func() { close(entered); <-unblock })
		return storagetest.Fault{}
	})
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = tr.client("acme").Claim(tr.t.Context(), claimRequest("busy", attemptA)) // occupies the only slot
	}()
	<-entered
	for _, service := range services() {
		for i := range service.Methods().Len() {
			method := service.Methods().Get(i)
			for _, m := range tr.requests(method, fence) {
				body, err := protojson.Marshal(m.Interface())
				if err != nil {
					t.Fatal(err)
				}
				tr.checkResponse(method, tr.keys["acme"], body)
			}
		}
	}
	release()
	<-done
	tr.checkTelemetry(textMetrics, openMetrics)
	if shed := metricValue(t, tr.testServer, `warifu_rpc_shed_total{class="claim"}`); shed == 0 {
		t.Error("nothing was shed")
	}
}

// The audit entry has the claim's state and outcome, but neither its result nor its digest.
func TestAuditOfAForgottenClaimOmitsItsResult(t *testing.T) {
	t.Parallel()
	tr, ctx := newLeakDetector(t), t.Context()
	_, err := tr.adminClient("acme").ForgetClaim(ctx, &warifuv1.ForgetClaimRequest{
		Consumer: "orders", EventId: canaryEvent, ExpectedFence: tr.completeWithCanaries(canaryEvent), ExpectedState: warifuv1.State_STATE_COMPLETED, Reason: canaryReason,
	})
	if err != nil {
		t.Fatal(err)
	}
	page, err := tr.installation.registryStore.Audit(ctx, registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		t.Fatal(err)
	}
	i := slices.IndexFunc(page.Entries, func(e registry.AuditEntry) bool { return e.Action == "claim.forget" })
	if i < 0 || !strings.Contains(string(page.Entries[i].Before), "STATE_COMPLETED") || !strings.Contains(string(page.Entries[i].Before), "OUTCOME_SUCCEEDED") {
		t.Fatalf("no claim.forget entry with the state and outcome in %v", page.Entries)
	}
	for _, digest := range []string{"sha256", "Sha256"} {
		if strings.Contains(string(page.Entries[i].Before), digest) {
			t.Errorf("the log has the digest of the result: %s", page.Entries[i].Before)
		}
	}
	tr.wantNoCanary("the audit log", strings.ReplaceAll(string(page.Entries[i].Before), canaryEvent, ""))
}
