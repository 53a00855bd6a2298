// Package k6_test runs the k6 script claims.js against a server. It uses Node and stubs
// of k6's modules, so it does not need k6. The stubs send their requests with curl.
package k6_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/warifutest"
)

// iterations is how many claims runScript has the script make.
const iterations = 12

// scriptResult is what the stubs recorded while the script ran.
type scriptResult struct {
	Checks, Failed, Decisions, Calls map[string]int
	Times                            map[string][]float64
	Options                          struct {
		Scenarios  map[string]struct{ Executor string }
		Thresholds map[string][]string
	}
}

func runScript(t *testing.T, env ...string) (*scriptResult, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "node", "testdata/run.mjs", "claims.js", "12")
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.Output()
	s := &scriptResult{}
	if len(out) > 0 {
		if err := json.Unmarshal(out, s); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	return s, err
}

func TestScriptCompletesGrantsAndChecksReplays(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs curl")
	}
	srv := warifutest.NewServer(t)
	srv.Consumer("loadtest", warifutest.Policy{})
	s, err := runScript(t, "WARIFU_URL="+srv.Listen(), "WARIFU_API_KEY="+srv.APIKey, "DUPLICATES=0.5")
	if err != nil || len(s.Failed) > 0 {
		t.Fatalf("error %v, failed checks %v; want neither", err, s.Failed)
	}
	granted, duplicates := s.Decisions["DECISION_GRANTED"], s.Decisions["DECISION_DUPLICATE"]
	if granted == 0 || granted+duplicates != iterations {
		t.Errorf("decisions %v, want %d in all", s.Decisions, iterations)
	}
	if s.Calls["Complete"] != granted || s.Checks["completion is accepted"] != granted {
		t.Errorf("%d grants, calls %v, checks %v; want an accepted completion per grant", granted, s.Calls, s.Checks)
	}
	if s.Checks["replay matches the stored result"] != duplicates || len(s.Times["claim_ms"]) != iterations {
		t.Errorf("%d duplicates, checks %v, %d claim timings; want a replay check per duplicate and a timing per iteration", duplicates, s.Checks, len(s.Times["claim_ms"]))
	}
	// An open-loop executor and a threshold on dropped iterations keep a slow server from looking fast.
	if s.Options.Scenarios["claims"].Executor != "constant-arrival-rate" || s.Options.Thresholds["dropped_iterations"] == nil {
		t.Errorf("options = %+v, want the constant-arrival-rate executor and a dropped_iterations threshold", s.Options)
	}
}

func TestScriptFailsWithAWrongOrMissingAPIKey(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs curl")
	}
	srv := warifutest.NewServer(t)
	srv.Consumer("loadtest", warifutest.Policy{})
	url := srv.Listen()
	if s, err := runScript(t, "WARIFU_URL="+url, "WARIFU_API_KEY=wf_test_nobody"); err == nil || s.Failed["claim is answered"] != iterations {
		t.Errorf("wrong key: error %v, failed checks %v; want every claim to fail", err, s.Failed)
	}
	if _, err := runScript(t, "WARIFU_URL="+url, "WARIFU_API_KEY="); err == nil {
		t.Error("the script succeeded without an API key")
	}
}

func TestScriptFailsOnStaleCompletion(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs curl")
	}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := `{"decision":"DECISION_GRANTED","grant":{"fence":"1"}}`
		if strings.HasSuffix(r.URL.Path, "/Complete") {
			body = `{"status":"STATUS_STALE"}`
		}
		_, _ = w.Write([]byte(body))
	}))
	defer srv.Close()
	s, err := runScript(t, "WARIFU_URL="+srv.URL, "WARIFU_API_KEY=any")
	if err == nil || s.Failed["completion is accepted"] != iterations {
		t.Errorf("error %v, failed checks %v; want every completion to fail", err, s.Failed)
	}
}
