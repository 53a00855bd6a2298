package validate

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/pb33f/libopenapi/datamodel"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
)

const (
	documentPath = "../openapi.json"
	claimService = "/warifu.v1.ClaimService/"
)

// validator checks requests and responses against the API's description, the OpenAPI document.
type validator struct{ spec *openapi3.T }

// loadValidator reads the description and closes every object. Clients must tolerate an
// undescribed field, but here it means that the description is out of date.
func loadValidator(t *testing.T) validator {
	t.Helper()
	spec, err := openapi3.NewLoader().LoadFromFile(documentPath)
	if err != nil {
		t.Fatal(err)
	}
	if err := spec.Validate(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, schema := range spec.Components.Schemas {
		if schema.Value.Type.Is(openapi3.TypeObject) {
			schema.Value.AdditionalProperties = openapi3.AdditionalProperties{Has: new(false)}
		}
	}
	return validator{spec}
}

func (v validator) input(t *testing.T, q *http.Request) *openapi3filter.RequestValidationInput {
	t.Helper()
	item := v.spec.Paths.Value(q.URL.Path)
	if item == nil || item.GetOperation(q.Method) == nil {
		t.Fatalf("%s %s is not described", q.Method, q.URL.Path)
	}
	return &openapi3filter.RequestValidationInput{
		Request: q,
		Route:   &routers.Route{Spec: v.spec, Path: q.URL.Path, PathItem: item, Method: q.Method, Operation: item.GetOperation(q.Method)},
		Options: &openapi3filter.Options{AuthenticationFunc: requireBearer, IncludeResponseStatus: true},
	}
}

func requireBearer(_ context.Context, in *openapi3filter.AuthenticationInput) error {
	if in.SecurityScheme.Scheme != "bearer" || !strings.HasPrefix(in.RequestValidationInput.Request.Header.Get("Authorization"), "Bearer ") {
		return errors.New("the request and the description disagree on authentication")
	}
	return nil
}

func (v validator) validateRequest(t *testing.T, q *http.Request) error {
	t.Helper()
	return openapi3filter.ValidateRequest(t.Context(), v.input(t, q))
}

func (v validator) validateResponse(t *testing.T, q *http.Request, status int, header http.Header, body []byte) error {
	t.Helper()
	request := v.input(t, q)
	response := &openapi3filter.ResponseValidationInput{RequestValidationInput: request, Status: status, Header: header, Options: request.Options}
	return openapi3filter.ValidateResponse(t.Context(), response.SetBodyBytes(body))
}

// libopenapi only supplies the official schema: its own validator takes minutes to compile.
func TestDocumentConformsToOpenAPI31(t *testing.T) {
	if version := loadValidator(t).spec.OpenAPI; version != "3.1.0" {
		t.Errorf("OpenAPI version = %s, want 3.1.0", version)
	}
	official, err := jsonschema.UnmarshalJSON(strings.NewReader(datamodel.OpenAPI31SchemaData))
	if err != nil {
		t.Fatal(err)
	}
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource("openapi-3.1.json", official); err != nil {
		t.Fatal(err)
	}
	schema, err := compiler.Compile("openapi-3.1.json")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(documentPath)
	if err != nil {
		t.Fatal(err)
	}
	var tree map[string]any
	if err := json.Unmarshal(text, &tree); err != nil {
		t.Fatal(err)
	}
	if err := schema.Validate(tree); err != nil {
		t.Error(err)
	}
	delete(tree, "info")
	if schema.Validate(tree) == nil {
		t.Error("the schema accepts a description without info")
	}
}

func TestRealRequestsAndResponsesMatchTheDocument(t *testing.T) {
	v := loadValidator(t)
	s := startDevServer(t)
	const attempt = `"consumer":"demo","eventId":"e-1","attemptId":"d30d9153-e20b-4416-9b17-a6c7a32733d1"`
	// An event's life cycle. The attempt IDs that end in 33d2 and 33d3 belong to other attempts.
	granted := s.callAndValidate(t, v, claimService+"Claim", `{`+attempt+`,"lease":"300s","eventTime":"`+time.Now().UTC().Format(time.RFC3339)+`","digests":[{"scheme":"sha256","value":"AAECAw=="}]}`, 200)
	fence := granted["grant"].(map[string]any)["fence"].(string)
	s.callAndValidate(t, v, claimService+"Claim", `{`+strings.Replace(attempt, "33d1", "33d2", 1)+`,"digests":[{"scheme":"sha256","value":"AAECAw=="}]}`, 200)
	s.callAndValidate(t, v, claimService+"Extend", `{"items":[{`+attempt+`,"fence":"`+fence+`","lease":"60.5s"}]}`, 200)
	s.callAndValidate(t, v, claimService+"Save", `{"items":[{`+attempt+`,"fence":"`+fence+`","failure":{"dueIn":"60s","note":"AQ==","release":true}}]}`, 200)
	s.callAndValidate(t, v, claimService+"Claim", `{`+strings.Replace(attempt, "33d1", "33d2", 1)+`,"digests":[{"scheme":"sha256","value":"AAECAw=="}],"gate":{}}`, 200)
	s.callAndValidate(t, v, claimService+"Complete", `{`+attempt+`,"fence":"`+fence+`","completion":{"outcome":"OUTCOME_SUCCEEDED","result":"cmVzZXJ2ZWQgMw==","metadata":{"a":"b"}}}`, 200)
	s.callAndValidate(t, v, claimService+"BatchClaim", `{"items":[{`+strings.Replace(attempt, "33d1", "33d3", 1)+`},{"consumer":"?","eventId":"x"}]}`, 200)
	s.callAndValidate(t, v, claimService+"Release", `{`+attempt+`,"fence":"`+fence+`"}`, 200)
	s.callAndValidate(t, v, claimService+"Lookup", `{"consumer":"demo","eventId":"e-1"}`, 200)
	s.callAndValidate(t, v, claimService+"GetPolicy", `{"consumer":"demo"}`, 200)
	// One call of each of several other services.
	s.callAndValidate(t, v, "/warifu.v1.ClaimAdminService/ListClaims", `{}`, 200)
	s.callAndValidate(t, v, "/warifu.v1.TenantAdminService/ListConsumers", `{}`, 200)
	s.callAndValidate(t, v, "/warifu.v1.OverviewService/GetOverview", `{}`, 200)
	s.callAndValidate(t, v, "/warifu.v1.PlanService/PlanSize", `{"eventsPerSecond":100,"retention":"86400s","recordBytes":300}`, 200)
	// Error responses must match the document too.
	s.callAndValidate(t, v, claimService+"Claim", `{"consumer":"?","eventId":"x"}`, 400)
	s.callAndValidate(t, v, "/warifu.v1.PlatformAdminService/ListTenants", `{}`, 403)
	s.key = "wf_live_wrong"
	s.callAndValidate(t, v, claimService+"Lookup", `{"consumer":"demo","eventId":"e-1"}`, 401)
}

func TestSchemasRejectMalformedMessages(t *testing.T) {
	v := loadValidator(t)
	for _, body := range []string{
		`{"consumer":1}`, `{"lease":"5 minutes"}`, `{"eventTime":"yesterday"}`, `{"onUnavailable":"OPEN"}`, `{"record":{"outcome":1}}`, `{"consumer_name":"x"}`, `{"digests":{}}`,
	} {
		q := newRequest(t, "http://127.0.0.1:8080", "key", claimService+"Claim", body)
		if v.validateRequest(t, q) == nil {
			t.Errorf("request %s is valid, want a validation error", body)
		}
	}
	both := newRequest(t, "http://127.0.0.1:8080", "key", claimService+"BatchClaim", `{}`)
	header := http.Header{"Content-Type": {"application/json"}}
	if err := v.validateResponse(t, both, 200, header, []byte(`{"results":[{"claim":{}}]}`)); err != nil {
		t.Errorf("a result with one member of the oneof is rejected: %v", err)
	}
	if v.validateResponse(t, both, 200, header, []byte(`{"results":[{"claim":{},"error":{}}]}`)) == nil {
		t.Error("a result with both members of the oneof is valid, want a validation error")
	}
}

// devServer is a running `warifu dev`.
type devServer struct{ url, key string }

func startDevServer(t *testing.T) *devServer {
	t.Helper()
	dev := subprocess.MustStartDev(t, subprocess.DevCommand(testbinary.Path(t), filepath.Join(t.TempDir(), "data")))
	return &devServer{url: dev.URL, key: dev.Key}
}

func newRequest(t *testing.T, url, key, path, body string) *http.Request {
	t.Helper()
	q, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	q.Header.Set("Content-Type", "application/json")
	q.Header.Set("Authorization", "Bearer "+key)
	return q
}

// callAndValidate sends a request, checks the status, and validates the request and the
// response against the description.
func (s *devServer) callAndValidate(t *testing.T, v validator, path, body string, status int) map[string]any {
	t.Helper()
	if err := v.validateRequest(t, newRequest(t, s.url, s.key, path, body)); err != nil {
		t.Errorf("%s, request: %v", path, err)
	}
	client := &http.Client{Timeout: 30 * time.Second}
	q := newRequest(t, s.url, s.key, path, body)
	resp, err := client.Do(q)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != status {
		t.Errorf("%s: %d, want %d: %s", path, resp.StatusCode, status, text)
	}
	if err := v.validateResponse(t, q, resp.StatusCode, resp.Header, text); err != nil {
		t.Errorf("%s, response: %v\n%s", path, err, text)
	}
	var got map[string]any
	if err := json.Unmarshal(text, &got); err != nil {
		t.Errorf("%s: %v", path, err)
	}
	return got
}
