package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/testbinary"
)

// Every fenced block of every document is run or checked by a test, or gives a reason in a comment
// on the line before it: <!-- not run: REASON -->. Blocks of the language "text" are exempt.

// testedElsewhere names the tests that cover other blocks, by document and language or by language alone.
var testedElsewhere = map[string]string{
	"go":                               "TestGoBlocksInTheDocsTypeCheck",
	"ts":                               "sdk/typescript/test/package/readme.test.ts",
	"python":                           "sdk/python/tests/test_docs.py",
	"docs/build/proxy.md yaml":         "TestDocumentedRoutesLoad in cmd/warifu/internal/proxy",
	"docs/build/fastapi.md yaml":       "sdk/python/tests/test_fastapi.py",
	"docs/operate/team-alerts.md yaml": "followTeamGuide in cmd/warifu/monitoring",
	"README.md sh":                     "TestREADMECommands",
	"docs/reference/proxy.md yaml":     "TestDocumentedRoutesLoad in cmd/warifu/internal/proxy",
	"docs/reference/webhooks.md yaml":  "sdk/typescript/test/http/other-senders.integration.test.ts",
	"docs/operate/production.md bash":  "TestProductionAndTeamGuidesWorkEndToEnd",
	"docs/operate/teams.md bash":       "TestProductionAndTeamGuidesWorkEndToEnd",
	"docs/runbooks/store-copy.md sh":   "TestStoreCopyRunbookCopiesAndReopensTheSource",
	"docs/reference/protocol.md http":  "TestProtocolPageShowsTheServersResponses",
	"docs/build/sql-inbox.md java":     "TestGuidesJavaChangesTheStockOnce in sdk/go/sqltx/conformance",
	"docs/build/sql-inbox.md sql":      "TestGuideQuotesTheStatementsOfTheJavaExample in sdk/go/sqltx/conformance",
	"docs/reference/inbox.md sql":      "the callers of referenceStatement in sdk/go/sqltx/conformance",
	"README.md shell":                  "TestREADMEProgramRunsOnceAndThenReplays",
	"sdk/typescript/README.md js":      "sdk/typescript/test/package/package.test.ts",
	"sdk/typescript/README.md sh":      "sdk/typescript/test/package/package.test.ts",
}

// blockChecks lists the known kinds of block. A nil check means that the named test covers the kind.
var blockChecks = map[string]func(*testing.T, *codeBlock) error{
	"yaml config":     checkConfig,
	"yaml apply":      nil, // by runDocument: it needs a server
	"sh":              nil, // by runDocument
	"sh platform":     nil, // by runDocument, with the platform admin key
	"sh team":         nil, // by runDocument, with a tenant's key
	"json":            func(_ *testing.T, b *codeBlock) error { var v any; return json.Unmarshal([]byte(b.text), &v) },
	"sql fence":       nil, // by TestDocumentedSQLGuardsRejectStaleTokens: it needs PostgreSQL
	"sql version":     nil, // by the same test
	"go program":      nil, // by TestGuideProgramsPrintTheDocumentedOutput
	"go worker":       nil, // by sdk/go/brokers/conformance, as are the next two
	"ts worker":       nil,
	"sh worker":       nil,
	"ts express":      nil, // by sdk/typescript/test/orm/guide.integration.test.ts, as are the next two
	"sh express":      nil,
	"prisma express":  nil,
	"yaml prometheus": nil, // by cmd/warifu/monitoring/production_guide_test.go
	"go adapter":      nil, // by TestDocsQuoteTestedCode
	"go recipe":       nil, // by TestDocsQuoteTestedCode
	"sh install":      nil, // by deploy/release/compat/install_test.go
	"promql":          checkMetrics,

	"http a minute later":   nil, // by TestProtocolPageShowsTheServersResponses, as is the next
	"http during an outage": nil,
}

// skipReason returns why a block is not run, or "" if it is run.
func (b *codeBlock) skipReason() string {
	reason, _ := strings.CutPrefix(b.directive, "not run:")
	if reason == b.directive {
		return ""
	}
	return strings.TrimSpace(reason)
}

// kind is a block's language and directive, such as "yaml config".
func (b *codeBlock) kind() string { return strings.TrimSpace(b.language + " " + b.directive) }

func (b *codeBlock) location() string { return fmt.Sprintf("%s:%d", b.file, b.line) }

// Each document's commands run in order, in one shell, against a separate server.
func TestShellCommandsInEveryDocumentSucceed(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs curl, and runs every document against its own server")
	}
	t.Parallel()
	for _, file := range documents(t) {
		script := scriptOf(t, file)
		if script == "" {
			continue
		}
		t.Run(file, func(t *testing.T) {
			t.Parallel()
			runDocument(t, file, script)
		})
	}
}

// scriptOf returns all commands of a document as one script.
func scriptOf(t *testing.T, file string) string {
	t.Helper()
	var script strings.Builder
	for n, b := range readBlocks(t, file) {
		if _, known := blockChecks[b.kind()]; !known || b.directive == "" && testedElsewhere[b.file+" "+b.language] != "" {
			continue
		}
		fmt.Fprintf(&script, "echo '== %s' >&2\n", b.location())
		switch b.kind() {
		case "sh":
			script.WriteString(b.text)
		case "sh platform":
			script.WriteString(withKey(operatorKeyFile, b.text))
		case "sh team":
			script.WriteString(withKey(teamKeyFile, b.text))
		case "yaml apply":
			key := teamKeyFile
			if strings.HasPrefix(b.text, "tenants:") {
				key = operatorKeyFile
			}
			fmt.Fprintf(&script, "cat > block-%d.yaml <<'END_OF_BLOCK'\n%sEND_OF_BLOCK\n", n, b.text)
			fmt.Fprintf(&script, "WARIFU_API_KEY_FILE=%s warifu apply -f block-%d.yaml --dry-run\n", key, n)
		}
	}
	if !strings.Contains(script.String(), "warifu ") {
		return ""
	}
	return script.String()
}

// withKey wraps commands so that they use the key in file, and then restores the previous key.
func withKey(file, commands string) string {
	return fmt.Sprintf("kept=$WARIFU_API_KEY_FILE; export WARIFU_API_KEY_FILE=%s\n%sexport WARIFU_API_KEY_FILE=$kept\n", file, commands)
}

func runDocument(t *testing.T, file, script string) {
	t.Helper()
	f := newWorkDir(t)
	if err := os.Mkdir(f.path("bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	// The documents run hundreds of short commands, and each starts slowly with the race detector.
	if err := os.Symlink(testbinary.Path(t), f.path("bin/warifu")); err != nil {
		t.Fatal(err)
	}
	key := teamKeyFile
	if strings.HasPrefix(file, "docs/runbooks/") {
		key, script = f.adminKeyFor(file), runbookSetup+script
	}
	server := f.startDev("--backup-dir", "backups")
	address := strings.TrimPrefix(server.url, "http://")
	for _, given := range []string{"127.0.0.1:8080", "127.0.0.1:9090", "localhost:8080", "localhost:9090"} {
		script = strings.ReplaceAll(script, given, address)
	}
	f.setenv("PATH="+f.path("bin")+string(filepath.ListSeparator)+os.Getenv("PATH"), "WARIFU_URL="+server.url, "WARIFU_API_KEY_FILE="+key)
	got := f.sh(script)
	if got.Code != 0 {
		t.Errorf("the document's script exited with %d, want 0\n%s\n%s", got.Code, got.Stdout, got.Stderr)
	}
}

// adminKeyFor creates the platform admin key as `warifu init` does, and returns its file.
// The restore runbook must also work with a key that has only the default scopes.
func (f *workDir) adminKeyFor(runbook string) string {
	f.t.Helper()
	args := []string{"keys", "bootstrap", "-o", "json"}
	if filepath.Base(runbook) != "restore.md" {
		args = append(args, "--scope", "read,resolve")
	}
	var created clitest.BootstrapKey
	f.spawn(args...).Decode(f.t, &created)
	return f.write("admin.key", created.Key)
}

// runbookSetup creates the tenant, consumer, key and claim that the runbooks assume.
const runbookSetup = `exec 3>&1 1>/dev/null
warifu tenants create shop --reason 'given'
warifu consumers put orders --tenant shop --redelivery-window 4h --on-lease-loss HOLD --reason 'given'
warifu keys create --tenant shop --scope claim,read --reason 'given' -o json | sed -n 's/.*"secret": "\(.*\)".*/\1/p' > shop.key
WARIFU_API_KEY_FILE=shop.key warifu once --consumer orders --event-id order-17 -- true
exec 1>&3
`

// checkConfig loads a configuration as `warifu serve` does, without opening the files that it names.
func checkConfig(t *testing.T, b *codeBlock) error {
	t.Helper()
	path := filepath.Join(t.TempDir(), "warifu.yaml")
	if err := os.WriteFile(path, []byte(b.text), 0o600); err != nil {
		return err
	}
	cmd := &cobra.Command{}
	config.BindFlags(cmd, config.ServeDefault)
	if err := cmd.Flags().Set("config", path); err != nil {
		return err
	}
	c, err := config.Load(&system.System{}, cmd.Flags(), config.ServeDefault)
	if err != nil {
		return err
	}
	_, err = config.TenantTable(c.Tenants)
	return err
}

// guardedTables holds the table that each kind of guarded statement writes.
var guardedTables = map[string]string{
	"sql fence":   "CREATE TABLE reservation AS SELECT 17 AS order_id, ''::TEXT AS quantity, 0::INT8 AS fence",
	"sql version": "CREATE TABLE customer (id INT PRIMARY KEY, address TEXT, version INT8)",
}

func TestDocumentedSQLGuardsRejectStaleTokens(t *testing.T) {
	if testing.Short() {
		t.Skip("integration tier: needs PostgreSQL")
	}
	t.Parallel()
	found := map[string]bool{}
	for _, file := range documents(t) {
		for _, b := range readBlocks(t, file) {
			if table := guardedTables[b.kind()]; table != "" {
				found[b.kind()] = true
				if err := checkGuard(t, table, &b); err != nil {
					t.Errorf("%s: %v", b.location(), err)
				}
			}
		}
	}
	if len(found) != len(guardedTables) {
		t.Errorf("kinds of guarded statement in the docs = %v, want sql fence and sql version", found)
	}
}

// checkGuard runs a statement that takes a value, a token or version, and a row's ID. Only a
// token that is larger than all before it may change the row.
func checkGuard(t *testing.T, table string, b *codeBlock) (err error) {
	t.Helper()
	url := clitest.Database(t)
	clitest.ExecSQL(t, url, table)
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close(t.Context())) }()
	for _, c := range []struct{ token, rows int64 }{{20, 1}, {10, 0}, {20, 0}, {30, 1}} {
		done, err := conn.Exec(t.Context(), b.text, "3", c.token, 17)
		if err != nil {
			return err
		}
		if done.RowsAffected() != c.rows {
			return fmt.Errorf("token %d changes %d rows, want %d", c.token, done.RowsAffected(), c.rows)
		}
	}
	return nil
}

var metricName = regexp.MustCompile(`\bwarifu_[a-z0-9_]+`)

// checkMetrics checks that every metric in a PromQL block is in the metrics reference.
func checkMetrics(_ *testing.T, b *codeBlock) error {
	known, err := os.ReadFile(filepath.Join(repoRoot, referenceDir, "metrics.md"))
	if err != nil {
		return err
	}
	for _, name := range metricName.FindAllString(b.text, -1) {
		short := strings.TrimSuffix(strings.TrimSuffix(strings.TrimSuffix(name, "_bucket"), "_sum"), "_count")
		if !strings.Contains(string(known), "`"+name+"`") && !strings.Contains(string(known), "`"+short+"`") {
			return fmt.Errorf("no server has the metric %s", name)
		}
	}
	return nil
}
