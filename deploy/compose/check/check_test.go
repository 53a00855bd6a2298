// Package check reads the compose files as docker compose does: names of settings,
// their types, extensions, variables. It is a module of its own, since nothing else
// needs the library.
package check

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/types"
)

func load(t *testing.T, file string, env ...string) (*types.Project, error) {
	t.Helper()
	options, err := cli.NewProjectOptions([]string{file}, cli.WithEnv(env), cli.WithDefaultProfiles("*"), cli.WithInterpolation(true), cli.WithResolvedPaths(true))
	if err != nil {
		t.Fatal(err)
	}
	return options.LoadProject(t.Context())
}

// TestComposeFiles: each file is one, is open to this machine alone, and its servers
// are as shut in as the image allows.
func TestComposeFiles(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	seen := 0
	for _, file := range files {
		if strings.HasPrefix(filepath.Base(file), "warifu") { // the server's own
			continue
		}
		seen++
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			p, err := load(t, file, "WARIFU_DB_PASSWORD=0123456789abcdef")
			if err != nil {
				t.Fatal(err)
			}
			for name, s := range p.Services {
				mustBeShut(t, name, &s)
			}
			checkBuiltOnce(t, p)
		})
	}
	if seen < 3 {
		t.Errorf("%d files were read", seen)
	}
}

func mustBeShut(t *testing.T, name string, s *types.ServiceConfig) {
	t.Helper()
	for _, port := range s.Ports {
		if port.HostIP != "127.0.0.1" {
			t.Errorf("%s: port %s is open to %q", name, port.Published, port.HostIP)
		}
	}
	if s.Image != "warifu:local" {
		return
	}
	if !s.ReadOnly || len(s.CapDrop) != 1 || s.CapDrop[0] != "ALL" || len(s.SecurityOpt) == 0 {
		t.Errorf("%s may write to its root, or has capabilities", name)
	}
}

// checkBuiltOnce requires one service to build the image, because parallel builds of a tag can collide.
func checkBuiltOnce(t *testing.T, p *types.Project) {
	t.Helper()
	var builders []string
	for name, s := range p.Services {
		if s.Image == "warifu:local" && s.PullPolicy != types.PullPolicyNever {
			t.Errorf("%s would look for the local image in a registry", name)
		}
		if s.Build == nil {
			continue
		}
		builders = append(builders, name)
		if s.Image != "warifu:local" || len(s.Profiles) > 0 || !strings.HasSuffix(s.Build.Dockerfile, "deploy/compose/Containerfile") {
			t.Errorf("%s builds %s from %s in profiles %q", name, s.Image, s.Build.Dockerfile, s.Profiles)
		}
	}
	if len(builders) != 1 {
		t.Errorf("the image is built by %q, want one service", builders)
	}
}

// TestPasswordIsAskedFor: without a password nothing starts with an empty one.
func TestPasswordIsAskedFor(t *testing.T) {
	t.Parallel()
	if _, err := load(t, "../postgres.yaml"); err == nil || !strings.Contains(err.Error(), "WARIFU_DB_PASSWORD") {
		t.Errorf("without a password: %v", err)
	}
}

func TestLicenseKeyIsASecretOfInit(t *testing.T) {
	t.Parallel()
	p, err := load(t, "../cockroach.yaml", "COCKROACH_LICENSE_FILE=/keys/license")
	if err != nil {
		t.Fatal(err)
	}
	if got := p.Secrets["cockroach_license"].File; got != "/keys/license" {
		t.Errorf("the key is read from %q", got)
	}
	for name, s := range p.Services {
		if (len(s.Secrets) > 0) != (name == "init") {
			t.Errorf("%s has the secrets %v", name, s.Secrets)
		}
	}
}

func TestCockroachImageCanBeChosenForAnUpgrade(t *testing.T) {
	t.Parallel()
	const image = "cockroachdb/cockroach:v25.4.17"
	p, err := load(t, "../cockroach.yaml", "COCKROACH_IMAGE="+image)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"node1", "node2", "node3", "init"} {
		if got := p.Services[name].Image; got != image {
			t.Errorf("%s runs %s", name, got)
		}
	}
}
