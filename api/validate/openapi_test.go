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
	document = "../openapi.json"
	claims   = "/warifu.v1.ClaimService/"
)

// validator checks requests and responses against the description.
type validator struct{ spec *openapi3.T }

// load reads the description and closes every object. Clients must tolerate an
// undescribed field, but here it means that the description is out of date.
func load(t *testing.T) validator {
	t.Helper()
	spec, err := openapi3.NewLoader().LoadFromFile(document)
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

func (v validator) request(t *testing.T, q *http.Request) error {
	t.Helper()
	return openapi3filter.ValidateRequest(t.Context(), v.input(t, q))
}

func (v validator) response(t *testing.T, q *http.Request, status int, header http.Header, body []byte) error {
	t.Helper()
	request := v.input(t, q)
	response := &openapi3filter.ResponseValidationInput{RequestValidationInput: request, Status: status, Header: header, Options: request.Options}
	return openapi3filter.ValidateResponse(t.Context(), response.SetBodyBytes(body))
}

// TestDocument validates the description against the official OpenAPI 3.1 schema.
// libopenapi only supplies that schema: its own validator takes minutes to compile.
func TestDocument(t *testing.T) {
	if version := load(t).spec.OpenAPI; version != "3.1.0" {
		t.Errorf("version %s", version)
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
	text, err := os.ReadFile(document)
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

// TestCalls: what a server takes and answers is what is described.
func TestCalls(t *testing.T) {
	v := load(t)
	s := start(t)
	const attempt = `"consumer":"demo","eventId":"e-1","attemptId":"d30d9153-e20b-4416-9b17-a6c7a32733d1"`
	granted := s.call(t, v, claims+"Claim", `{`+attempt+`,"lease":"300s","eventTime":"`+time.Now().UTC().Format(time.RFC3339)+`","digests":[{"scheme":"sha256","value":"AAECAw=="}]}`, 200)
	fence := granted["grant"].(map[string]any)["fence"].(string)
	s.call(t, v, claims+"Claim", `{`+strings.Replace(attempt, "33d1", "33d2", 1)+`,"digests":[{"scheme":"sha256","value":"AAECAw=="}]}`, 200)
	s.call(t, v, claims+"Extend", `{"items":[{`+attempt+`,"fence":"`+fence+`","lease":"60.5s"}]}`, 200)
	s.call(t, v, claims+"Complete", `{`+attempt+`,"fence":"`+fence+`","completion":{"outcome":"OUTCOME_SUCCEEDED","result":"cmVzZXJ2ZWQgMw==","metadata":{"a":"b"}}}`, 200)
	s.call(t, v, claims+"BatchClaim", `{"items":[{`+strings.Replace(attempt, "33d1", "33d3", 1)+`},{"consumer":"?","eventId":"x"}]}`, 200)
	s.call(t, v, claims+"Release", `{`+attempt+`,"fence":"`+fence+`"}`, 200)
	s.call(t, v, claims+"Lookup", `{"consumer":"demo","eventId":"e-1"}`, 200)
	s.call(t, v, claims+"GetPolicy", `{"consumer":"demo"}`, 200)
	s.call(t, v, "/warifu.v1.ClaimAdminService/ListClaims", `{}`, 200)
	s.call(t, v, "/warifu.v1.TenantAdminService/ListConsumers", `{}`, 200)
	s.call(t, v, "/warifu.v1.OverviewService/GetOverview", `{}`, 200)
	s.call(t, v, "/warifu.v1.PlanService/PlanSize", `{"eventsPerSecond":100,"retention":"86400s","recordBytes":300}`, 200)
	s.call(t, v, claims+"Claim", `{"consumer":"?","eventId":"x"}`, 400)
	s.call(t, v, "/warifu.v1.PlatformAdminService/ListTenants", `{}`, 403)
	s.key = "wf_live_wrong"
	s.call(t, v, claims+"Lookup", `{"consumer":"demo","eventId":"e-1"}`, 401)
}

// TestFaultsAreFound: the schemas refuse what is not the API's JSON.
func TestFaultsAreFound(t *testing.T) {
	v := load(t)
	for _, body := range []string{
		`{"consumer":1}`, `{"lease":"5 minutes"}`, `{"eventTime":"yesterday"}`, `{"onUnavailable":"OPEN"}`, `{"record":{"outcome":1}}`, `{"consumer_name":"x"}`, `{"digests":{}}`,
	} {
		q := request(t, "http://127.0.0.1:8080", "key", claims+"Claim", body)
		if v.request(t, q) == nil {
			t.Errorf("%s is taken", body)
		}
	}
	both := request(t, "http://127.0.0.1:8080", "key", claims+"BatchClaim", `{}`)
	header := http.Header{"Content-Type": {"application/json"}}
	if err := v.response(t, both, 200, header, []byte(`{"results":[{"claim":{}}]}`)); err != nil {
		t.Errorf("one of a oneof is rejected: %v", err)
	}
	if v.response(t, both, 200, header, []byte(`{"results":[{"claim":{},"error":{}}]}`)) == nil {
		t.Error("both of a oneof are taken")
	}
}

// server is `warifu dev`.
type server struct{ url, key string }

func start(t *testing.T) *server {
	t.Helper()
	dev := subprocess.MustStartDev(t, subprocess.DevCommand(testbinary.Path(t), filepath.Join(t.TempDir(), "data")))
	return &server{url: dev.URL, key: dev.Key}
}

func request(t *testing.T, url, key, path, body string) *http.Request {
	t.Helper()
	q, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	q.Header.Set("Content-Type", "application/json")
	q.Header.Set("Authorization", "Bearer "+key)
	return q
}

// call makes a call; what is sent and answered is to be as described.
func (s *server) call(t *testing.T, v validator, path, body string, status int) map[string]any {
	t.Helper()
	if err := v.request(t, request(t, s.url, s.key, path, body)); err != nil {
		t.Errorf("%s, request: %v", path, err)
	}
	client := &http.Client{Timeout: 30 * time.Second}
	q := request(t, s.url, s.key, path, body)
	answer, err := client.Do(q)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	if answer.StatusCode != status {
		t.Errorf("%s: %d, want %d: %s", path, answer.StatusCode, status, text)
	}
	if err := v.response(t, q, answer.StatusCode, answer.Header, text); err != nil {
		t.Errorf("%s, response: %v\n%s", path, err, text)
	}
	var got map[string]any
	if err := json.Unmarshal(text, &got); err != nil {
		t.Errorf("%s: %v", path, err)
	}
	return got
}
