//go:build !race

// These tests call every procedure many times, one call at a time. The race
// detector makes them several times slower and has little to find in them.

package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// Every procedure is called with canaries (marker strings) in each field that a client chooses:
// with a healthy store, with store errors that quote the canaries, and with panics. checkResponse
// fails if an error or header contains one, and checkTelemetry if a log, metric or span does.
func TestNoProcedureLeaksClientData(t *testing.T) {
	t.Parallel()
	for _, service := range services() {
		for i := range service.Methods().Len() {
			method := service.Methods().Get(i)
			t.Run(string(method.FullName()), func(t *testing.T) {
				t.Parallel()
				tr := newLeakDetector(t)
				tr.callUnderEveryFault(method, tr.completeWithCanaries(canaryEvent))
				tr.checkTelemetry(openMetrics)
			})
		}
	}
}

func TestThrottledCallsLeakNoClientData(t *testing.T) {
	t.Parallel()
	tr := newLeakDetector(t)
	for range interceptor.FailuresPerMinute {
		tr.checkResponse(services()[0].Methods().Get(0), wrongKeys[0], []byte("{}"))
	}
	calls := 0
	for _, service := range services() {
		for i := range service.Methods().Len() {
			method := service.Methods().Get(i)
			body := orPanic(protojson.Marshal(tr.requests(method, 1)[0].Interface()))
			for _, key := range wrongKeys {
				tr.checkResponse(method, key, body)
				calls++
			}
		}
	}
	tr.checkTelemetry(textMetrics, openMetrics)
	if got := metricValue(t, tr.testServer, "warifu_auth_throttled_total"); int(got) != calls {
		t.Errorf("%v of %d calls were throttled, want all", got, calls)
	}
}

var wrongKeys = []string{"wf_test_" + canaryKey, withChecksum("wf_test_0123456789abcdef_" + canaryKey)}

func (tr *leakDetector) failStore(fault storagetest.Fault) {
	tr.injectFaults(func(context.Context, storagetest.Call) storagetest.Fault {
		tr.faults.Add(1)
		return fault
	})
}

func (tr *leakDetector) callUnderEveryFault(method protoreflect.MethodDescriptor, fence int64) {
	tr.t.Helper()
	keys := append([]string{tr.keys["acme"], tr.keys["platform"]}, wrongKeys...)
	var bodies [][]byte
	for _, m := range tr.requests(method, fence) {
		body, err := protojson.Marshal(m.Interface())
		if err != nil {
			tr.t.Fatal(err)
		}
		bodies = append(bodies, body)
	}
	bodies = append(bodies, []byte(canaryOther), []byte(`{"`+canaryOther+`":1}`))
	type call struct {
		credential string
		body       []byte
	}
	var all []call
	for _, key := range keys {
		for _, body := range bodies {
			all = append(all, call{key, body})
		}
	}
	each := func(send func(credential string, body []byte)) {
		for _, c := range all {
			send(c.credential, c.body)
		}
	}
	each(func(credential string, body []byte) { tr.checkResponse(method, credential, body) })
	// A call that ends before it reaches the store or the registry cannot depend on how they fail,
	// so it is sent under the first fault only.
	reaching := slices.Clone(all)
	sendReaching := func() {
		reaching = slices.DeleteFunc(reaching, func(c call) bool {
			before := tr.faults.Load()
			tr.checkResponse(method, c.credential, c.body)
			return tr.faults.Load() == before
		})
	}
	for _, sentinel := range []error{
		storage.ErrUnknown, storage.ErrUnavailable, storage.ErrFull, storage.ErrClockSuspect, storage.ErrDamaged, storage.ErrCursor, errors.New("a bug"),
	} {
		fault := fmt.Errorf(`%w: ERROR: restart transaction: WriteTooOldError: key /Table/106/1/4/"orders"/"%s"/0: value '%s' (SQLSTATE 40001)`, sentinel, canaryEvent, canaryBytes)
		if !errors.Is(sentinel, storage.ErrUnknown) { // as from an engine without SQLSTATE codes
			fault = fmt.Errorf(`%w: row "%s" is '%s'`, sentinel, canaryEvent, canaryBytes)
		}
		tr.rows.fault.set(fault)
		tr.failStore(storagetest.Fault{Before: fault})
		sendReaching()
		tr.failStore(storagetest.Fault{Lose: map[int]error{0: fault}})
		sendReaching()
	}
	tr.rows.fault.set(nil)
	tr.injectFaults(nil)
	each(func(credential string, body []byte) {
		defer func() { _ = recover() }() // writing the error response panics too
		tr.call(brokenWriter{httptest.NewRecorder()}, credential, method, bytes.NewReader(body))
	})
	each(func(credential string, body []byte) {
		tr.call(httptest.NewRecorder(), credential, method, brokenReader{bytes.NewReader(body)})
	})
	if !strings.Contains(tr.log.String(), "panic while serving") {
		tr.t.Error("the broken connections caused no logged panic")
	}
}

// Every procedure is called with one tenant's key and the names of another tenant's
// resources. The response must equal that for resources that do not exist.
func TestNoProcedureRevealsOrChangesAnotherTenant(t *testing.T) {
	t.Parallel()
	for _, service := range services() {
		t.Run(string(service.Name()), func(t *testing.T) {
			t.Parallel()
			var existing, absent *twoTenants
			for i := range service.Methods().Len() {
				method := service.Methods().Get(i)
				for _, fields := range [][]protoreflect.Name{nil, {"tenant"}, {"page_token"}, {"tenant", "page_token"}} {
					if slices.ContainsFunc(fields, func(f protoreflect.Name) bool { return method.Input().Fields().ByName(f) == nil }) {
						continue
					}
					if existing == nil {
						existing, absent = newTwoTenants(t), newTwoTenants(t)
					}
					got, want := existing.call(method, fields, existing.victim), absent.call(method, fields, absentNames(absent.victim))
					if got != want {
						t.Errorf("%s with %v, naming another tenant's resources:\n%s\nnaming absent ones:\n%s\nwant the same response", method.Name(), fields, got, want)
					}
					if strings.HasPrefix(got, "200 ") && !readOnly.MatchString(string(method.Name())) {
						existing = nil // what the intruder has written could hide a leak from the next call
					}
				}
			}
		})
	}
}

func TestOnlyAPlatformAdminSearchesAllTenants(t *testing.T) {
	t.Parallel()
	in := newTwoTenants(t)
	in.prefixKey("victim with a prefix", "victim", "public")
	in.keys["platform reader"] = in.platformKey("read")
	in.keys["platform without read"] = in.platformKey("admin:platform", "admin:tenant")
	for _, m := range []*warifuv1.ExplainEventRequest{{}, {PageToken: "4/"}, {Tenant: "victim"}} {
		m.EventId, m.AllTenants = in.victim.event, true
		for _, key := range []string{"intruder", "victim", "victim with a prefix", "platform reader", "platform without read"} {
			_, err := in.explain(key, m)
			mustFailWith(t, err, warifuv1.Reason_REASON_PERMISSION_DENIED)
		}
	}
	in.bindGroup("intruder", "intruders", "read", "admin:tenant")
	member := interceptor.WithSession(t.Context(), interceptor.Session{Person: "eve", Tenant: "intruder", Groups: in.dir.Table().Groups([]string{"intruders"})})
	req := httptest.NewRequestWithContext(member, http.MethodPost, "/warifu.v1.HistoryService/ExplainEvent", strings.NewReader(`{"eventId":"event-0","allTenants":true}`))
	req.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	in.server.Handler().ServeHTTP(w, req)
	if w.Code != http.StatusForbidden {
		t.Errorf("a group member got status %d, want 403: %s", w.Code, w.Body)
	}
}

// /v1/metrics is not a procedure, so it needs a separate check.
func TestTenantMetricsRevealNoOtherTenant(t *testing.T) {
	withTraffic(t, func(r *trafficFixture) {
		victim := r.createVictimTenant()
		r.createTenant("intruder", map[string][]string{"intruder": {"claim", "read", "resolve", "admin:tenant"}})
		r.prefixKey("intruder with a prefix", "intruder", "secret")
		r.prefixKey("victim with a prefix", "victim", "public")
		awaitTrafficFlush()
		if _, body := r.tenantMetrics("victim", ""); !strings.Contains(body, victim.consumer) {
			r.t.Fatalf("the victim's own metrics lack its consumer:\n%s", body)
		}
		for _, key := range []string{"intruder", "intruder with a prefix", "victim with a prefix"} {
			if status, body := r.tenantMetrics(key, ""); status != http.StatusOK || strings.Contains(body, victim.consumer) || strings.Contains(body, "victim") {
				r.t.Errorf("%s: status %d, want 200 without the victim's data:\n%s", key, status, body)
			}
		}
		for _, key := range []string{"intruder", "intruder with a prefix"} {
			status, got := r.tenantMetrics(key, "?tenant=victim")
			if _, want := r.tenantMetrics(key, "?tenant=nobody"); status != http.StatusNotFound || got != want {
				r.t.Errorf("%s, naming another tenant: %d %s\nwant 404 as for an absent one: %s", key, status, got, want)
			}
		}
	})
}

var readOnly = regexp.MustCompile(`^(Get|List|Lookup|Explain|Plan|Preview)`)

// twoTenants is an installation with the tenants "victim" and "intruder".
type twoTenants struct {
	*installation
	victim resourceNames
}

func newTwoTenants(t *testing.T) *twoTenants {
	t.Helper()
	in := newInstallation(t)
	victim := in.createVictimTenant()
	in.createTenant("intruder", map[string][]string{"intruder": {"claim", "read", "resolve", "admin:tenant"}})
	return &twoTenants{in, victim}
}

// call calls the method as the intruder. It returns the status and the response, without the names
// that were sent.
func (in *twoTenants) call(method protoreflect.MethodDescriptor, with []protoreflect.Name, named resourceNames) string {
	t := in.t
	t.Helper()
	m := dynamicpb.NewMessage(method.Input())
	in.fillRequest(m, &named, with)
	body, err := protojson.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	path := fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, bytes.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+in.keys["intruder"])
	req.Header.Set("X-Request-Id", "r")
	before := in.dumpTenant(4) // the victim's data
	w := httptest.NewRecorder()
	in.server.Handler().ServeHTTP(w, req)
	if after := in.dumpTenant(4); after != before {
		t.Errorf("%s with %v: the other tenant had\n%s\nand has\n%s", method.Name(), with, before, after)
	}
	if w.Code == http.StatusNotFound && strings.Contains(w.Body.String(), "does not implement") {
		t.Fatalf("%s is not served", path)
	}
	return fmt.Sprint(w.Code, " ", named.normalize(t, w.Body.String()))
}
