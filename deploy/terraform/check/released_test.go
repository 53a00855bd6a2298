package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"

	kube "github.com/warifu/warifu/internal/controlplane"
	"github.com/warifu/warifu/internal/releasebreaks"
)

var (
	planSummary = regexp.MustCompile(`(?m)^No changes\.|^Plan: .* (\d+) to destroy\.`)
	planDestroy = regexp.MustCompile(`(?m)^  # (.+?) (?:will be destroyed|must be replaced|will be replaced)`)
)

// destroyedBy returns the addresses of the resources that a plan destroys or replaces. ok is false
// if they are not as many as its summary counts.
func destroyedBy(plan string) (addresses []string, ok bool) {
	for _, m := range planDestroy.FindAllStringSubmatch(plan, -1) {
		addresses = append(addresses, m[1])
	}
	summary := planSummary.FindStringSubmatch(plan)
	return addresses, summary != nil && cmp.Or(summary[1], "0") == strconv.Itoa(len(addresses))
}

func TestDestroyedByFindsEveryResourceThatThePlanCounts(t *testing.T) {
	t.Parallel()
	const changes = "  # module.w.a.x[0] will be destroyed\n  # module.w.b.y must be replaced\n  # module.w.c.z will be updated in-place\n"
	for plan, want := range map[string]string{
		"No changes. Your infrastructure matches the configuration.": "[] true",
		changes + "Plan: 1 to add, 1 to change, 2 to destroy.":       "[module.w.a.x[0] module.w.b.y] true",
		"Plan: 1 to add, 1 to change, 10 to destroy.":                "[] false",
		"": "[] false",
	} {
		if got := fmt.Sprint(destroyedBy(plan)); got != want {
			t.Errorf("%q: got %s, want %s", plan, got, want)
		}
	}
}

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
	examples := map[string][]string{
		"single-node":  nil,
		"postgres":     {"store_url=" + storeURL, "host=warifu.example.com"},
		"cockroach-ha": {"monitoring_namespace=default", "cockroach_license_key=crl-0-Zmlyc3Q"},
	}
	var planned struct {
		sync.Mutex
		examples int
		breaks   []string
	}
	t.Cleanup(func() { // after the parallel subtests
		// If -run selects only some examples, the entries of the others match nothing.
		err := releasebreaks.Check("../../..", "terraform", planned.breaks)
		if err != nil && (planned.examples == len(examples) || errors.Is(err, releasebreaks.ErrUnlisted)) {
			t.Error(err)
		}
	})
	for example, vars := range examples {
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
			plan := e.run(t, "plan")
			destroyed, ok := destroyedBy(plan)
			switch {
			case !ok:
				t.Fatalf("cannot tell what the plan destroys:\n%s", plan)
			case strings.Contains(plan, "-> \"cockroachdb/"):
				t.Errorf("the current modules would change the CockroachDB version:\n%s", plan)
			case len(destroyed) > 0:
				t.Log(plan)
			}
			planned.Lock()
			defer planned.Unlock()
			planned.examples++
			for _, address := range destroyed {
				planned.breaks = append(planned.breaks, example+": "+address+" is destroyed or replaced")
			}
		})
	}
}
