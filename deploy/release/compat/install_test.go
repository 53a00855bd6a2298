package compat

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// installSteps returns a page's marked blocks of commands.
func installSteps(t *testing.T, tr tree, page string) (steps []string) {
	t.Helper()
	for _, rest := range strings.Split(readFile(t, filepath.Join(tr.dir, page)), "<!-- install -->\n```sh\n")[1:] {
		block, _, _ := strings.Cut(rest, "```")
		steps = append(steps, block)
	}
	return steps
}

// application is a user's module.
type application struct {
	t   *testing.T
	dir string
}

// newApplication returns a module that imports these packages of the repository.
func newApplication(t *testing.T, packages ...string) application {
	t.Helper()
	app, source := application{t, t.TempDir()}, "package app\n"
	for _, name := range packages {
		source += `import _ "` + module + "/" + name + "\"\n"
	}
	writeFile(t, filepath.Join(app.dir, "app.go"), source)
	app.sh(current, "go mod init example.com/app")
	return app
}

// sh runs commands with $warifu set to the tree. A missing replace directive fails at once, without a request to the code host.
func (a application) sh(tr tree, script string) string {
	a.t.Helper()
	return run(a.t, a.dir, []string{"warifu=" + tr.dir, "GOPRIVATE=" + module, "GONOPROXY=" + module, "GOVCS=*:off"}, "sh", "-ec", script)
}

// An adapter is a separate Go module for one broker or framework. The guide shows the steps for Kafka.
func TestGuideInstallStepsWorkForEveryAdapter(t *testing.T) {
	t.Parallel()
	steps := installSteps(t, current, "docs/build/go.md")[0]
	for _, adapter := range current.adapters(t) {
		newApplication(t, adapter).sh(current, strings.ReplaceAll(steps, "sdk/go/brokers/kafka", adapter)+"go build")
	}
}

func TestGuideInstallStepsWorkForTheTestServer(t *testing.T) {
	t.Parallel()
	newApplication(t, "sdk/go/warifutest").sh(current, installSteps(t, current, "docs/build/go.md")[1]+"go list -m all")
}

// A module that an application merely requires raises that application's version of it.
func TestCoreRequiresOnlyWhatItCompiles(t *testing.T) {
	t.Parallel()
	unitTestLibraries := []string{"github.com/google/go-cmp", "go.uber.org/goleak", "pgregory.net/rapid"}
	core := filepath.Join(current.dir, "sdk/go")
	compiled := strings.Fields(run(t, core, nil, "go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", "./..."))
	for edge := range strings.Lines(run(t, core, nil, "go", "mod", "graph")) {
		from, to, _ := strings.Cut(edge, " ")
		required, _, _ := strings.Cut(to, "@")
		if strings.HasPrefix(from, module) && required != "go" && !slices.Contains(compiled, required) && !slices.Contains(unitTestLibraries, required) {
			t.Errorf("%s requires %s, which the SDK does not compile; move the test that needs it to sdk/gotests", from, required)
		}
	}
}

// The requirements of the SDK's own libraries count too. From v0.6.1 on, vtprotobuf requires a recent gRPC that it does not
// compile here, which raises an application's gRPC and much of golang.org/x. The modules therefore stay on an earlier commit.
func TestCoreLeavesAnApplicationsOtherLibrariesAlone(t *testing.T) {
	t.Parallel()
	app := newApplication(t, "sdk/go", "sdk/go/consumer", "sdk/go/idemhttp", "sdk/go/inbox", "sdk/go/outbox")
	app.sh(current, strings.ReplaceAll(installSteps(t, current, "docs/build/go.md")[0], "sdk/go/brokers/kafka", ""))
	libraries := []string{
		"connectrpc.com/connect@v1.17.0", "github.com/go-jose/go-jose/v4@v4.0.4", "github.com/jackc/pgx/v5@v5.7.1",
		"github.com/nats-io/nats.go@v1.37.0", "github.com/prometheus/client_golang@v1.20.5", "go.opentelemetry.io/otel/sdk@v1.31.0",
		"golang.org/x/net@v0.28.0", "google.golang.org/grpc@v1.67.1",
	}
	selected := app.sh(current, "go mod edit -require "+strings.Join(libraries, " -require ")+"; go list -mod=mod -m -f '{{.Path}}@{{.Version}}' all")
	for _, library := range libraries {
		if !slices.Contains(strings.Fields(selected), library) {
			t.Errorf("the SDK raises %s", library)
		}
	}
}

// Delete this test with the upgrade step, once the release has the SDK's module.
func TestUpgradeStepMovesAnApplicationToTheSDKModule(t *testing.T) {
	t.Parallel()
	const adapter = "sdk/go/brokers/kafka"
	app := newApplication(t, "sdk/go", "sdk/go/consumer", "sdk/go/idemhttp", "sdk/go/inbox", "sdk/go/outbox", adapter)
	app.sh(released, installSteps(t, released, "docs/build/go.md")[0])
	// A user updates the checkout in place.
	manifest := filepath.Join(app.dir, "go.mod")
	writeFile(t, manifest, strings.ReplaceAll(readFile(t, manifest), released.dir, current.dir))
	modules := app.sh(current, installSteps(t, current, "docs/reference/upgrade-steps.md")[0]+"go build; go list -m all")
	for _, library := range []string{"github.com/jackc/pgx", "github.com/prometheus/", "github.com/cockroachdb/"} {
		if strings.Contains(modules, library) {
			t.Errorf("the application still requires %s", library)
		}
	}
}
