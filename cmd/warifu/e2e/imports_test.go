//go:build !race

package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// rule says what the packages that match may link, of this module and of
// others. It is the import table of the architecture; depguard says the same
// about import lines, this about everything that comes with them.
type rule struct {
	packages []string // path.Match patterns below the module
	ours     []string // patterns below the module that may be linked
	std      bool     // nothing from outside the standard library
	never    []string // prefixes that may not be linked, of any module or the standard library
}

var drivers = []string{"storage/pebble", "storage/sqlstore", "storage/bloom", "storage/observe"}

var (
	belowTransport = []string{"api/gen/*/*", "api/gen/*/*/*", "api/stream", "internal/*", "sdk/go/internal/liveness", "sdk/go/internal/streams"}
	notInClients   = []string{"github.com/cockroachdb/", "github.com/go-jose/", "github.com/jackc/pgx", "github.com/prometheus/", "testing"}
)

var rules = []rule{
	// os, net and the clock come with time and crypto; import lines are depguard's.
	{packages: []string{"storage/claim"}, std: true, never: []string{"context", "net", "database/sql"}},
	{packages: []string{"storage"}, ours: []string{"storage/claim"}, std: true},
	{packages: drivers, ours: []string{"storage", "storage/activity", "storage/claim", "storage/codec", "storage/registry", "storage/storetime", "storage/transfer", "internal/backoff", "internal/claimshard", "internal/cowmap", "internal/lockwait", "internal/progress", "internal/txgroup"}},
	{packages: []string{"storage/transfer"}, ours: []string{"storage/claim", "storage/registry"}, std: true},
	{packages: []string{"storage/activity", "storage/codec", "storage/registry", "storage/storetime"}, ours: []string{"storage/claim"}, std: true},
	{
		packages: []string{"storage/sqlstore/migrate"},
		ours:     []string{"storage", "storage/claim", "internal/backoff", "internal/progress"},
		never:    []string{"testing"},
	},
	{packages: []string{"retention/leasejob"}, ours: []string{"storage", "storage/claim", "storage/registry"}, std: true},
	// The capacity model is pure arithmetic.
	{packages: []string{"retention/capacity", "retention/capacity/model"}, ours: []string{"retention/capacity/model", "retention/size", "retention/window", "storage/claim"}, std: true},
	{
		packages: []string{"retention/*", "retention/*/*"},
		ours:     []string{"storage", "storage/claim", "storage/registry", "retention/*", "internal/backoff"},
		std:      true,
	},
	{packages: []string{"server/arbiter"}, ours: []string{"storage", "storage/claim", "internal/lockwait", "internal/txgroup"}, std: true},
	{packages: []string{"internal/lockwait", "internal/restoremark"}, ours: []string{"storage", "storage/claim"}, std: true},
	{
		packages: []string{"server", "server/*", "server/internal/*"},
		ours:     []string{"api", "api/stream", "docs", "api/gen/*/*", "api/gen/*/*/*", "storage", "storage/activity", "storage/claim", "storage/codec", "storage/registry", "storage/sealed", "storage/storetime", "retention/*", "retention/capacity/model", "server/*", "server/internal/*", "internal/backoff", "internal/breaker", "internal/cowmap", "internal/deadline", "internal/filelog", "internal/filelog/disk", "internal/lockwait", "internal/restoremark", "internal/progress", "internal/streamsocket", "internal/txgroup"},
		never:    []string{"github.com/cockroachdb/pebble", "github.com/jackc/pgx", "testing"},
	},
	// Shared utilities depend on no other layer.
	{packages: []string{"internal/backoff", "internal/breaker", "internal/cowmap", "internal/deadline", "internal/progress", "internal/txgroup"}, std: true},
	{packages: []string{"internal/poll", "internal/subprocess"}, ours: []string{"internal/backoff", "internal/poll"}, std: true, never: []string{"testing"}},
	{packages: []string{"sdk/go/backoff", "sdk/go/breaker"}, ours: []string{"internal/backoff", "internal/breaker"}, std: true},
	{packages: []string{"internal/filelog", "internal/filelog/*", "sdk/go/filelog", "sdk/go/filelog/*", "sdk/go/internal/runjournal"}, ours: []string{"internal/filelog", "internal/filelog/*"}, std: true},
	{packages: []string{"sdk/go/internal/eventcache", "sdk/go/internal/leases"}, ours: []string{"sdk/go/internal/eventcache"}, std: true},
	// The client's lower layers import only downwards, and never the client.
	{packages: []string{"sdk/go/internal/detach", "sdk/go/internal/resend"}, ours: []string{"internal/backoff", "internal/deadline", "internal/shutdown"}, std: true},
	{packages: []string{"sdk/go/internal/transport"}, ours: belowTransport, never: notInClients},
	{packages: []string{"sdk/go/internal/retry"}, ours: slices.Concat(belowTransport, []string{"sdk/go/internal/transport"}), never: notInClients},
	{
		packages: []string{"sdk/go/internal/batch"},
		ours:     slices.Concat(belowTransport, []string{"sdk/go/internal/detach", "sdk/go/internal/retry", "sdk/go/internal/transport"}),
		never:    notInClients,
	},
	{
		packages: []string{"sdk/go", "sdk/go/*", "sdk/go/internal/*"},
		ours:     []string{"api/gen/*/*", "api/gen/*/*/*", "api/stream", "sdk/go", "sdk/go/*", "sdk/go/internal/*", "internal/*", "internal/filelog/*"},
		never:    notInClients,
	},
}

// excused packages are for tests: they may bring a whole server.
var excused = []string{"sdk/go/warifutest", "storage/storagetest"}

type listed struct {
	ImportPath string
	Standard   bool
	Imports    []string
	Deps       []string
}

func TestImports(t *testing.T) {
	t.Parallel()
	all := listPackages(t)
	standard := map[string]bool{}
	for _, p := range all {
		standard[p.ImportPath] = p.Standard
	}
	used := make([]bool, len(rules))
	for _, p := range all {
		name, ours := strings.CutPrefix(p.ImportPath, module+"/")
		if !ours || slices.Contains(excused, name) {
			continue
		}
		// The first rule that matches holds: server/arbiter has one of its own.
		for i := range rules {
			if matches(rules[i].packages, name) {
				used[i] = true
				for _, fault := range rules[i].faults(name, p.Deps, standard) {
					t.Error(fault)
				}
				break
			}
		}
		for _, dep := range p.Deps {
			if strings.HasPrefix(dep, module+"/cmd/") && !strings.HasPrefix(name, "cmd/") {
				t.Errorf("%s links %s: nobody imports cmd", name, dep)
			}
		}
	}
	for i, rule := range rules {
		if !used[i] {
			t.Errorf("no package matches %v: is the rule out of date?", rule.packages)
		}
	}
}

// The design names these libraries. No other implementation may replace one.
func TestServerLinksTheRequiredLibraries(t *testing.T) {
	t.Parallel()
	all := listPackages(t)
	server := all[slices.IndexFunc(all, func(p listed) bool { return p.ImportPath == module+"/cmd/warifu" })]
	for _, library := range []string{
		"connectrpc.com/connect/v2",
		"github.com/bits-and-blooms/bloom/v3",
		"github.com/cockroachdb/cockroach-go/v2/crdb",
		"github.com/prometheus/client_golang/prometheus",
	} {
		// Another dependency could link the library without our use of it.
		imported := slices.ContainsFunc(all, func(p listed) bool {
			ours := strings.HasPrefix(p.ImportPath, module+"/")
			return ours && slices.Contains(server.Deps, p.ImportPath) && slices.Contains(p.Imports, library)
		})
		if !imported {
			t.Errorf("no package of the server imports %s", library)
		}
	}
}

func (r *rule) faults(name string, deps []string, standard map[string]bool) []string {
	var faults []string
	for _, dep := range deps {
		inside, ours := strings.CutPrefix(dep, module+"/")
		switch {
		case ours && inside != name && !matches(r.ours, inside):
			faults = append(faults, fmt.Sprintf("%s links %s; it may link %v of this module", name, inside, r.ours))
		case !ours && r.std && !standard[dep]:
			faults = append(faults, fmt.Sprintf("%s links %s; it may link the standard library only", name, dep))
		}
		for _, never := range r.never {
			if dep == strings.TrimSuffix(never, "/") || strings.HasPrefix(dep, strings.TrimSuffix(never, "/")+"/") {
				faults = append(faults, fmt.Sprintf("%s links %s, which it may not", name, dep))
			}
		}
	}
	return faults
}

func matches(patterns []string, name string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		ok, err := path.Match(p, name)
		return err == nil && ok
	})
}

// TestImportRuleNotices: the rules find what they are there for.
func TestImportRuleNotices(t *testing.T) {
	t.Parallel()
	standard := map[string]bool{"fmt": true, "context": true}
	for _, c := range []struct{ name, dep string }{
		{"storage/claim", module + "/storage"},
		{"storage/claim", "context"},
		{"storage/claim", "github.com/google/uuid"},
		{"storage/pebble", module + "/storage/bloom"},
		{"server/arbiter", "connectrpc.com/connect/v2"},
		{"server", module + "/storage/pebble"},
		{"server", module + "/loadtest/capacity"},
		{"retention/sweep", module + "/storage/pebble"},
		{"retention/capacity/model", module + "/loadtest/report"},
		{"server/tenant", module + "/sdk/go"},
		{"server/breaker", module + "/sdk/go/sqltx"},
		{"sdk/go", module + "/storage/claim"},
		{"internal/breaker", module + "/sdk/go"},
		{"sdk/go/internal/eventcache", "github.com/maypok86/otter/v2"},
		{"sdk/go/internal/resend", module + "/sdk/go"},
		{"sdk/go/internal/transport", module + "/sdk/go/internal/retry"},
		{"sdk/go/internal/retry", module + "/sdk/go/internal/batch"},
		{"sdk/go/internal/batch", module + "/sdk/go"},
		{"sdk/go/internal/runjournal", module + "/storage"},
		{"sdk/go", "github.com/cockroachdb/pebble/v2"},
	} {
		i := slices.IndexFunc(rules, func(r rule) bool { return matches(r.packages, c.name) })
		if got := rules[i].faults(c.name, []string{"fmt", c.dep}, standard); len(got) == 0 {
			t.Errorf("%s may link %s", c.name, c.dep)
		}
	}
}

// TestDepguardPatternsMatchFiles guards against dead rules: depguard does not
// report a files pattern that matches nothing.
func TestDepguardPatternsMatchFiles(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	root := os.DirFS(strings.TrimSpace(string(out)))
	text, err := fs.ReadFile(root, ".golangci.yml")
	if err != nil {
		t.Fatal(err)
	}
	var config struct {
		Linters struct {
			Settings struct {
				Depguard struct {
					Rules map[string]struct{ Files []string }
				}
			}
		}
	}
	if err := yaml.Unmarshal(text, &config); err != nil {
		t.Fatal(err)
	}
	depguard := config.Linters.Settings.Depguard.Rules
	if len(depguard) == 0 {
		t.Fatal(".golangci.yml has no depguard rules")
	}
	files := sourceFiles(t, root)
	for name, rule := range depguard {
		for _, pattern := range rule.Files {
			glob := strings.TrimPrefix(pattern, "!")
			if glob == "$test" {
				continue
			}
			expr := strings.NewReplacer(`\*\*`, ".*", `\*`, "[^/]*").Replace(regexp.QuoteMeta(glob))
			if !slices.ContainsFunc(files, regexp.MustCompile("^"+expr+"$").MatchString) {
				t.Errorf("depguard rule %s: %q matches no file", name, pattern)
			}
		}
	}
}

// sourceFiles lists the non-test Go files under root. Each has a leading slash,
// because depguard matches absolute paths.
func sourceFiles(t *testing.T, root fs.FS) (files []string) {
	t.Helper()
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "node_modules" || d.Name()[0] == '.'):
			return fs.SkipDir
		case strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go"):
			files = append(files, "/"+name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func listPackages(t *testing.T) []listed {
	t.Helper()
	cmd := exec.Command("go", "list", "-buildvcs=false", "-deps", "-json=ImportPath,Standard,Imports,Deps", module+"/...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	var all []listed
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}
