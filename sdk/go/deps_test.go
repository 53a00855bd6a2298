package warifu

import (
	"os/exec"
	"strings"
	"testing"
)

// An application that imports the SDK must not link a server, a store or a database driver.
func TestSDKImportsNoServerStoreOrDriver(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	deps := strings.Fields(string(out))
	if len(deps) == 0 {
		t.Fatal("go list printed no dependencies")
	}
	const module = "github.com/warifu/warifu/"
	for _, dep := range deps {
		ours, isOurs := strings.CutPrefix(dep, module)
		if isOurs && ours != "sdk/go" && !strings.HasPrefix(ours, "sdk/go/") && !strings.HasPrefix(ours, "api/gen/") && ours != "api/stream" &&
			!strings.HasPrefix(ours, "internal/") {
			t.Errorf("the SDK imports %s, want only the SDK, API and internal packages of this module", dep)
		}
		for _, bad := range []string{"pebble", "pgx", "prometheus", "storagetest", "opentelemetry.io/otel/sdk", "opentelemetry.io/otel/exporters"} {
			if strings.Contains(dep, bad) {
				t.Errorf("the SDK imports the forbidden package %s", dep)
			}
		}
	}
}
