package conformance

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/internal/subprocess"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const (
	root          = "../../../.."
	javaExample   = root + "/examples/Inbox.java"
	guidePage     = root + "/docs/build/sql-inbox.md"
	referencePage = root + "/docs/reference/inbox.md"
	driverJars    = root + "/.tools/brokers/jdbc/*"
	javaBuild     = root + "/.tools/jdbc-test"
)

// codeBlocks returns a page's blocks of one language.
func codeBlocks(page, language string) (all []string) {
	block := regexp.MustCompile("(?ms)^```" + language + "\n(.*?)^```")
	for _, m := range block.FindAllStringSubmatch(string(must(os.ReadFile(page))), -1) {
		all = append(all, m[1])
	}
	return all
}

// compileJava compiles the example, the guide's call of it, and the worker that drives both.
var compileJava = sync.OnceValue(func() error {
	if len(must(filepath.Glob(driverJars))) == 0 {
		return errors.New("the JDBC driver is missing; make framework-test installs it")
	}
	if err := os.MkdirAll(javaBuild, 0o750); err != nil {
		return err
	}
	guide := filepath.Join(javaBuild, "Guide.java")
	source := "class Guide { static void deliver(javax.sql.DataSource pool, String eventId, byte[] body) throws Exception {\n" +
		strings.Join(codeBlocks(guidePage, "java"), "") + "}}\n"
	if err := os.WriteFile(guide, []byte(source), 0o600); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	javac := exec.CommandContext(ctx, "javac", "--release", "17", "-cp", driverJars, "-d", javaBuild, javaExample, guide, "testdata/Worker.java")
	if out, err := javac.CombinedOutput(); err != nil {
		return fmt.Errorf("javac: %w\n%s", err, out)
	}
	return nil
})

// sharedInbox is a database whose inbox Go and Java workers share. Each effect is a row of the table effects.
type sharedInbox struct {
	t    *testing.T
	pool *pgxpool.Pool
}

func newSharedInbox(t *testing.T) *sharedInbox {
	t.Helper()
	pool := must(pgxpool.New(t.Context(), testdb.Database(t)))
	t.Cleanup(pool.Close)
	must(pool.Exec(t.Context(), must(inbox.DDL("postgres", ""))+"CREATE TABLE effects (event_id TEXT, worker TEXT)"))
	return &sharedInbox{t, pool}
}

func (s *sharedInbox) exec(sql string, args ...any) {
	s.t.Helper()
	if _, err := s.pool.Exec(s.t.Context(), sql, args...); err != nil {
		s.t.Fatal(err)
	}
}

func (s *sharedInbox) text(sql string, args ...any) (text string) {
	s.t.Helper()
	if err := s.pool.QueryRow(s.t.Context(), sql, args...).Scan(&text); err != nil {
		s.t.Fatal(err)
	}
	return text
}

// wantEffects checks which workers have committed an effect of the event, in alphabetical order.
func (s *sharedInbox) wantEffects(id, workers string) {
	s.t.Helper()
	if got := s.text("SELECT coalesce(string_agg(worker, ' ' ORDER BY worker), '') FROM effects WHERE event_id = $1", id); got != workers {
		s.t.Errorf("the effects of %q are by %q, want %q", id, got, workers)
	}
}

// awaitBlocked returns once a transaction waits for another.
func (s *sharedInbox) awaitBlocked() {
	s.t.Helper()
	poll.Eventually(s.t, "a transaction waits for a lock", func() bool {
		return s.text("SELECT count(*)::TEXT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'") == "1"
	})
}

// brokerEvent has the digest that a broker worker sends by default.
func brokerEvent(id, body string) warifu.Event {
	return warifu.Event{Consumer: "inventory", ID: id, Digests: []warifu.Digest{digest.Raw([]byte(body))}}
}

// runGo delivers an event to the Go SDK. Its handler returns what finish does, after its effect.
func (s *sharedInbox) runGo(e warifu.Event, finish func() error) (warifu.Result, error) {
	return inbox.Run(s.t.Context(), in, sqltx.PostgresDB(s.pool), e, func(ctx context.Context, tx pgx.Tx) (warifu.Completion, error) {
		if _, err := tx.Exec(ctx, "INSERT INTO effects VALUES ($1, 'go')", e.ID); err != nil {
			return warifu.Completion{}, err
		}
		return warifu.Completion{}, finish()
	})
}

func succeed() error { return nil }

// deliverGo returns the same reply strings as the Java worker.
func (s *sharedInbox) deliverGo(e warifu.Event) string {
	result, err := s.runGo(e, succeed)
	switch {
	case errors.Is(err, warifu.ErrMismatch):
		return "Mismatch"
	case err != nil:
		return err.Error()
	case result.Applied:
		return "applied"
	}
	return "duplicate"
}

// javaWorker is a process of testdata/Worker.java, which describes its input and its replies.
type javaWorker struct {
	*subprocess.Process
	t       *testing.T
	input   io.Writer
	replies *bufio.Scanner
}

func (s *sharedInbox) startJava() *javaWorker {
	s.t.Helper()
	if err := compileJava(); err != nil {
		s.t.Fatal(err)
	}
	c := s.pool.Config().ConnConfig
	login := url.Values{"user": {c.User}, "password": {c.Password}}
	address := fmt.Sprintf("jdbc:postgresql://%s/%s?%s", net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port))), c.Database, login.Encode())
	cmd := subprocess.Command("java", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", javaBuild+":"+driverJars, "Worker", address)
	input, output := must(cmd.StdinPipe()), must(cmd.StdoutPipe())
	return &javaWorker{subprocess.MustStart(s.t, cmd), s.t, input, bufio.NewScanner(output)}
}

func (w *javaWorker) send(fields ...string) {
	w.t.Helper()
	for i := range fields {
		fields[i] = url.QueryEscape(fields[i])
	}
	if _, err := fmt.Fprintln(w.input, strings.Join(fields, " ")); err != nil {
		w.t.Fatal(err)
	}
}

func (w *javaWorker) reply() string {
	w.t.Helper()
	if !w.replies.Scan() {
		w.t.Fatalf("the Java worker has ended: %v\n%s", w.replies.Err(), w.Stderr())
	}
	return w.replies.Text()
}

func (w *javaWorker) deliver(action, id, body string) string {
	w.t.Helper()
	w.send(action, id, body)
	return w.reply()
}

func wantEqual(t *testing.T, what, got, wanted string) {
	t.Helper()
	if got != wanted {
		t.Fatalf("%s: got %q, want %q", what, got, wanted)
	}
}
