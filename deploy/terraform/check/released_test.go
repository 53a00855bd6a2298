package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
)

var destroysNothing = regexp.MustCompile(`(?m)^No changes\.|^Plan: .* 0 to destroy\.`)

// testReleasedState applies the released examples with the released modules. It then plans the same
// examples with the current modules, as a user who upgrades does. Terraform counts a replacement as
// one resource to destroy.
func testReleasedState(t *testing.T, found tools, c *kube.Cluster) {
	released := t.TempDir()
	extract := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-ec",
		`git -c 'safe.directory=*' archive "$(grep -v '^#' deploy/release/released):deploy" terraform observability | tar -x -C "$0"`, released)
	extract.Dir = "../../.."
	if out, err := extract.CombinedOutput(); err != nil {
		t.Fatalf("extract the release (a shallow clone needs git fetch --unshallow): %v\n%s", err, out)
	}
	for example, vars := range map[string][]string{
		"single-node":  nil,
		"postgres":     {"store_url=" + storeURL, "host=warifu.example.com"},
		"cockroach-ha": {"monitoring_namespace=default", "cockroach_license_key=crl-0-Zmlyc3Q"},
	} {
		t.Run(example, func(t *testing.T) {
			t.Parallel()
			w := newWorkspace(t, found, released)
			e := w.example(t, example, newNamespace(t, c, "released-"+example), append(vars, "image="+imageOne)...)
			if example != "cockroach-ha" { // which covers the defaults
				e.setPodOptions(t)
			}
			e.run(t, "apply", "-auto-approve")

			modules := filepath.Join(w.dir, "modules")
			if err := os.RemoveAll(modules); err != nil {
				t.Fatal(err)
			}
			copyTree(t, "../modules", modules)
			w.run(t, e.dir, nil, "get")
			if plan := e.run(t, "plan"); !destroysNothing.MatchString(plan) {
				t.Errorf("the current modules would destroy or replace a resource:\n%s", plan)
			} else if strings.Contains(plan, "-> \"cockroachdb/") {
				t.Errorf("the current modules would change the CockroachDB version:\n%s", plan)
			} else {
				t.Log(destroysNothing.FindString(plan))
			}
		})
	}
}
