package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// currentSource is the deploy directory of the working tree.
const currentSource = "../.."

// tools are the programs that the tests run. `make terraform-check` provides them.
type tools struct {
	terraform string // Terraform or OpenTofu
	providers string // directory of the built providers
	warifu    string // the program
}

// findTools fails if a tool is missing, because a skipped check would prove nothing.
func findTools(t *testing.T) tools {
	t.Helper()
	found := tools{os.Getenv("WARIFU_TERRAFORM"), os.Getenv("WARIFU_TERRAFORM_PROVIDERS"), testbinary.Path(t)}
	for name, value := range map[string]string{
		"WARIFU_TERRAFORM": found.terraform, "WARIFU_TERRAFORM_PROVIDERS": found.providers,
		"WARIFU_KUBERNETES_BIN": os.Getenv("WARIFU_KUBERNETES_BIN"),
	} {
		if value == "" {
			t.Fatalf("%s is missing: run `make terraform-check`", name)
		}
	}
	return found
}

// workspace is a copy of the modules and examples, so that nothing is left in the tree.
type workspace struct {
	tools
	source string // the deploy directory that was copied
	dir    string // the copy of deploy/terraform
	rc     string // Terraform's CLI configuration file
}

func newWorkspace(t *testing.T, found tools, source string) *workspace {
	t.Helper()
	root := t.TempDir()
	w := &workspace{tools: found, source: source, dir: filepath.Join(root, "deploy", "terraform"), rc: filepath.Join(root, "rc")}
	for _, part := range []string{"terraform/modules", "terraform/examples", "observability/grafana", "observability/prometheus"} {
		copyTree(t, filepath.Join(source, part), filepath.Join(root, "deploy", part))
	}
	var overrides strings.Builder
	for _, host := range []string{"registry.terraform.io", "registry.opentofu.org"} {
		for _, name := range []string{"kubernetes", "tls"} {
			fmt.Fprintf(&overrides, "    %q = %q\n", host+"/hashicorp/"+name, found.providers)
		}
	}
	// Without "direct", nothing is ever fetched.
	text := "disable_checkpoint = true\nprovider_installation {\n  dev_overrides {\n" + overrides.String() + "  }\n}\n"
	if err := os.WriteFile(w.rc, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return w
}

func copyTree(t *testing.T, from, to string) {
	t.Helper()
	err := filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		if entry.Name() == ".terraform" {
			return fs.SkipDir
		}
		if entry.IsDir() {
			return os.MkdirAll(filepath.Join(to, rel), 0o755)
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(to, rel), text, 0o644)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a Terraform command that must succeed. With a nil namespace, no cluster is configured.
func (w *workspace) run(t *testing.T, dir string, ns *namespace, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), poll.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, w.terraform, args...)
	cmd.Dir = filepath.Join(w.dir, dir)
	// The environment is not inherited, so Terraform cannot find the developer's cluster or settings.
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + filepath.Dir(w.rc), "TMPDIR=" + os.Getenv("TMPDIR"), "TF_CLI_CONFIG_FILE=" + w.rc,
		"TF_IN_AUTOMATION=1", "CHECKPOINT_DISABLE=1", "NO_COLOR=1", "TF_INPUT=0",
		// Each command starts the providers several times. These make a start cheaper.
		"GOGC=400", "TF_DISABLE_PLUGIN_TLS=1",
	}
	if ns != nil {
		cmd.Env = append(cmd.Env, "KUBE_HOST="+ns.url)
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("terraform %s in %s: %v\n%s", strings.Join(args, " "), dir, err, out)
	}
	return string(out)
}

// example is an installation of one example.
type example struct {
	w    *workspace
	ns   *namespace // nil if the example's variables select its clusters
	dir  string
	vars []string // NAME=value; the last one of a name counts
}

func (w *workspace) example(t *testing.T, name string, ns *namespace, vars ...string) *example {
	t.Helper()
	e := &example{w, ns, filepath.Join("examples", name), vars}
	if ns != nil {
		e.vars = append(e.vars, "namespace="+ns.name)
	}
	w.run(t, e.dir, nil, "get")
	return e
}

func (e *example) run(t *testing.T, args ...string) string {
	t.Helper()
	for _, v := range e.vars {
		args = append(args, "-var", v)
	}
	return e.w.run(t, e.dir, e.ns, append(args, "-no-color")...)
}

// apply sets variables, applies, and checks that a second apply would change nothing.
func (e *example) apply(t *testing.T, vars ...string) {
	t.Helper()
	e.vars = append(e.vars, vars...)
	e.run(t, "apply", "-auto-approve")
	e.run(t, "plan", "-detailed-exitcode")
	if e.ns != nil {
		e.ns.load(t)
	}
}

// destroy skips the refresh, which the last apply has done.
func (e *example) destroy(t *testing.T) {
	t.Helper()
	e.run(t, "destroy", "-auto-approve", "-refresh=false")
}
