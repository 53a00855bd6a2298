package ciscripts

import (
	"encoding/json"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// A tier is a make target that runs a set of checks, called steps. These tests use dry runs of make to
// verify that no check is left out of every tier.

// notSteps are the make targets that no tier has to run.
var notSteps = strings.Fields(`
	help clean run demo-nats set-version
	build relay console image packages release services balancers brokers
	gen docs observability terraform-docs
	bench broker-bench console-bench proxy-bench python-bench calibrate proof
	soak fuzz mutants
	check quick ts test-full test-changed
`)

func TestEveryMakeTargetIsInATier(t *testing.T) {
	t.Parallel()
	known := slices.Concat(notSteps, fullPlan(t).steps, ciPlan(t).steps)
	for _, target := range submatches(t, `(?m)^([a-z][a-z0-9-]*):(?:$|[^=])`, makefiles(t)) {
		if !slices.Contains(known, target) {
			t.Errorf("no tier runs %s: add it to .ci/tiers.mk, or to notSteps if it checks nothing", target)
		}
	}
}

func TestFullTierIncludesTheStepsOfCI(t *testing.T) {
	t.Parallel()
	full := fullPlan(t).steps
	for _, step := range ciPlan(t).steps {
		if !slices.Contains(full, step) && step != "test-ci" && !strings.HasSuffix(step, "-subset") {
			t.Errorf(".ci/run has the step %s, but make test-full does not", step)
		}
	}
}

// scriptedModules are tested by a script, whose commands a dry run does not show.
var scriptedModules = map[string]string{"deploy/terraform/check": "terraform-check"}

func TestFullTierRunsEveryGoPackage(t *testing.T) {
	t.Parallel()
	full := fullPlan(t)
	runs := goTestRuns(full.commands)
	for dir, flags := range flagsThatHideTests(t) {
		module := moduleOf(dir)
		if slices.Contains(full.steps, scriptedModules[module]) {
			continue
		}
		for flag := range flags {
			runsAll := func(r goTestRun) bool {
				return r.includes(module, dir) && !slices.Contains(r.args, flag) && !slices.Contains(r.args, "-run")
			}
			if !slices.ContainsFunc(runs, runsAll) {
				t.Errorf("no step of make test-full runs %s without %s", dir, flag)
			}
		}
	}
}

// go test passes if -run matches nothing, so a renamed test would leave its tier unnoticed.
func TestStepsSelectExistingGoTests(t *testing.T) {
	t.Parallel()
	files := goFiles(t)
	checked := 0
	for _, r := range goTestRuns(ciPlan(t).commands) {
		i := slices.Index(r.args, "-run")
		if i < 0 {
			continue
		}
		var source strings.Builder
		for _, name := range files {
			if dir := path.Dir(name); r.includes(moduleOf(dir), dir) {
				source.WriteString(readFile(t, name))
			}
		}
		names := submatches(t, `^'\^Test\(?([\w|]+)\)?\$`, r.args[i+1])[0]
		for name := range strings.SplitSeq(names, "|") {
			checked++
			if !strings.Contains(source.String(), "\nfunc Test"+name+"(") {
				t.Errorf("the Makefile selects Test%s, which does not exist", name)
			}
		}
	}
	if checked == 0 {
		t.Error("found no step that selects tests by name")
	}
}

// The project "default" gets every test file that no other project has.
func TestEveryVitestProjectIsInATier(t *testing.T) {
	t.Parallel()
	var manifest struct{ Scripts map[string]string }
	must(t, json.Unmarshal([]byte(readFile(t, "sdk/typescript/package.json")), &manifest))
	commands := strings.Join(fullPlan(t).commands, "\n") + readFile(t, ".ci/soak") + manifest.Scripts["test:soak"]
	var selected []string
	for _, name := range submatches(t, `run --silent (test:\w+)`, commands) {
		if name != "test:soak" { // it repeats the projects of the other tiers
			selected = append(selected, submatches(t, `--project "?([\w*-]+)`, manifest.Scripts[name])...)
		}
	}
	for _, project := range submatches(t, `\bname: "([\w-]+)"`, readFile(t, "sdk/typescript/vitest.config.ts")) {
		matches := func(pattern string) bool {
			ok, err := path.Match(pattern, project)
			return ok && err == nil
		}
		if !slices.ContainsFunc(selected, matches) {
			t.Errorf("neither make test-full nor make soak runs the Vitest project %s", project)
		}
	}
}

func TestFullTierRunsOnAScheduleAndBeforeARelease(t *testing.T) {
	t.Parallel()
	type step struct{ Run string }
	var full, release struct {
		On   map[string]yaml.Node
		Jobs map[string]struct {
			Uses  string
			Needs yaml.Node
			Steps []step
		}
	}
	must(t, yaml.Unmarshal([]byte(readFile(t, ".github/workflows/full.yaml")), &full))
	must(t, yaml.Unmarshal([]byte(readFile(t, ".github/workflows/release.yaml")), &release))
	if _, scheduled := full.On["schedule"]; !scheduled || !slices.Contains(full.Jobs["full"].Steps, step{"make test-full"}) {
		t.Error("full.yaml does not run make test-full on a schedule")
	}
	var required []string
	needs := release.Jobs["draft"].Needs
	must(t, needs.Decode(&required))
	if !slices.Contains(required, "full") || release.Jobs["full"].Uses != "./.github/workflows/full.yaml" {
		t.Errorf("the draft release needs %v, want a job that calls full.yaml", required)
	}
}

func TestHelpListsEverydayTargetsFirstAndEachTargetOnce(t *testing.T) {
	t.Parallel()
	listed := submatches(t, `(?m)^  make (\S+)`, runMake(t, "help"))
	if got := listed[:3]; !slices.Equal(got, []string{"run", "build", "test"}) {
		t.Errorf("the list starts with %v, want run, build and test", got)
	}
	described := submatches(t, `(?m)^([a-z0-9-]+):.*## `, makefiles(t))
	slices.Sort(listed)
	slices.Sort(described)
	if !slices.Equal(listed, described) {
		t.Errorf("make help lists %v, want %v", listed, described)
	}
}

// goTestRun is one go test command.
type goTestRun struct {
	module string
	args   []string
}

var goTestCommand = regexp.MustCompile(`^(?:cd (\S+) && )?(?:.* )?go test (.*)`)

func goTestRuns(commands []string) (runs []goTestRun) {
	for _, command := range commands {
		if m := goTestCommand.FindStringSubmatch(command); m != nil {
			runs = append(runs, goTestRun{module: path.Clean(m[1]), args: strings.Fields(m[2])})
		}
	}
	return runs
}

func (r goTestRun) includes(module, dir string) bool {
	names := func(arg string) bool { return arg == "./..." || path.Join(r.module, arg) == dir }
	return r.module == module && slices.ContainsFunc(r.args, names) || slices.Contains(r.args, path.Join("github.com/warifu/warifu", dir))
}

// flagsThatHideTests maps each package with tests to the flags under which some of them may not run.
// Under the race detector, tests sample their cases or are not built.
func flagsThatHideTests(t *testing.T) map[string]map[string]bool {
	t.Helper()
	flags := map[string]map[string]bool{}
	for _, name := range goFiles(t) {
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}
		dir := path.Dir(name)
		if flags[dir] == nil {
			flags[dir] = map[string]bool{"-race": true}
		}
		// TestEveryTestHasATier checks that the other files skip nothing under -short.
		if !strings.HasPrefix(readFile(t, name), "//go:build !race") {
			flags[dir]["-short"] = true
		}
	}
	return flags
}

func moduleOf(dir string) string {
	for ; dir != "."; dir = path.Dir(dir) {
		if _, err := os.Stat(filepath.Join(root, dir, "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// submatches returns the first group of each match, and fails the test if there is none.
func submatches(t *testing.T, pattern, text string) (groups []string) {
	t.Helper()
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, m[1])
	}
	if len(groups) == 0 {
		t.Fatalf("nothing matches %s in %.200q", pattern, text)
	}
	return groups
}
