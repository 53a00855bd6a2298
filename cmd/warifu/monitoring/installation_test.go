package monitoring

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const repository = "../../.."

// program returns the path of the program under test.
var program = sync.OnceValues(testbinary.Build)

func TestMain(m *testing.M) {
	clitest.RunInParallel(4)
	os.Exit(testdb.Run(m))
}

func must[T any](t *testing.T) func(T, error) T {
	t.Helper()
	return func(v T, err error) T {
		t.Helper()
		noError(t, err)
		return v
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// installation is one store and its servers. Its first server creates the tenant "shop".
type installation struct {
	t        *testing.T
	dir      string
	store    string
	database *pgtest.Server // nil for the embedded store
	admin    string         // the platform admin key
	key      string         // the tenant's key
	url      string         // of the latest server
}

func newEmbeddedInstallation(t *testing.T) *installation {
	t.Helper()
	dir := t.TempDir()
	return &installation{t: t, dir: dir, store: "pebble:" + filepath.Join(dir, "data")}
}

func newPostgresInstallation(t *testing.T) *installation {
	t.Helper()
	return newInstallationWithDatabase(t, pgtest.Config{})
}

func newInstallationWithDatabase(t *testing.T, cfg pgtest.Config) *installation {
	t.Helper()
	s := &installation{t: t, dir: t.TempDir(), database: testdb.Private(t, cfg)}
	s.store = s.database.URL()
	s.cli("migrate", "up", "--store", s.store)
	return s
}

// cli runs a command with the platform admin key, and returns its two outputs.
func (s *installation) cli(args ...string) (stdout, stderr string) {
	s.t.Helper()
	return s.cliAs(s.admin, args...)
}

func (s *installation) cliAs(key string, args ...string) (stdout, stderr string) {
	s.t.Helper()
	cmd := subprocess.Command(must[string](s.t)(program()), args...)
	if cmd.Dir = s.dir; s.url != "" {
		cmd.Env = subprocess.Environ("WARIFU_URL="+s.url, "WARIFU_API_KEY="+key)
	}
	p := subprocess.MustStart(s.t, cmd)
	if code := p.MustAwaitExit(s.t); code != 0 {
		s.t.Fatalf("warifu %v: exit code %d, want 0", args, code)
	}
	return p.Stdout(), p.Stderr()
}

// cliWithReason runs a command that needs a reason.
func (s *installation) cliWithReason(args ...string) (stdout, stderr string) {
	s.t.Helper()
	return s.cli(append(args, "--reason", "test", "--yes")...)
}

func (s *installation) secretIn(output, _ string) string {
	s.t.Helper()
	var created struct{ Key, Secret any }
	noError(s.t, json.Unmarshal([]byte(output), &created))
	if created.Secret != nil {
		return fmt.Sprint(created.Secret)
	}
	return fmt.Sprint(created.Key)
}

func (s *installation) createKey(scopes string) string {
	s.t.Helper()
	return s.secretIn(s.cliWithReason("keys", "create", "--tenant", "shop", "--scope", scopes, "-o", "json"))
}

func (s *installation) write(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	noError(s.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s *installation) execSQL(statement string) {
	s.t.Helper()
	conn := must[*pgx.Conn](s.t)(pgx.Connect(s.t.Context(), s.store))
	_, err := conn.Exec(s.t.Context(), statement)
	noError(s.t, err)
	noError(s.t, conn.Close(s.t.Context()))
}

// server is a server's addresses and flags, which outlive its processes.
type server struct {
	*subprocess.Process
	installation *installation
	api, metrics string
	flags        []string
}

func (s *installation) newServer(flags ...string) *server {
	s.t.Helper()
	if s.admin == "" {
		s.admin = s.secretIn(s.cli("keys", "bootstrap", "--store", s.store, "-o", "json"))
	}
	v := &server{installation: s, api: "127.0.0.1:" + subprocess.MustFreePort(s.t), metrics: "127.0.0.1:" + subprocess.MustFreePort(s.t)}
	v.flags = slices.Concat([]string{"--store", s.store, "--listen", v.api, "--metrics-listen", v.metrics, "--drain-delay", "1s"}, flags)
	return v
}

// serve starts a server on new addresses.
func (s *installation) serve(flags ...string) *server {
	s.t.Helper()
	v := s.newServer(flags...)
	v.start()
	return v
}

func (v *server) start() {
	v.installation.t.Helper()
	v.launch()
	v.awaitReady()
}

// launch starts a process, and does not wait until it is ready.
func (v *server) launch() {
	t := v.installation.t
	t.Helper()
	v.Process = subprocess.MustStart(t, subprocess.Command(must[string](t)(program()), append([]string{"serve"}, v.flags...)...))
	v.MustAwaitTCP(t, v.metrics)
}

// awaitReady waits until the server is ready, and creates the tenant if there is none.
func (v *server) awaitReady() {
	s := v.installation
	s.t.Helper()
	s.url = "http://" + v.api
	poll.Eventually(s.t, "the server is ready", func() bool { status, _ := s.get(s.url + "/readyz"); return status == http.StatusOK })
	if s.key == "" {
		s.cliWithReason("tenants", "create", "shop")
		s.key = s.createKey("claim")
	}
}

// get returns the status 0 if there is no response.
func (s *installation) get(url string) (status int, body string) {
	s.t.Helper()
	req := must[*http.Request](s.t)(http.NewRequestWithContext(s.t.Context(), http.MethodGet, url, nil))
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, ""
	}
	defer func() { noError(s.t, res.Body.Close()) }()
	return res.StatusCode, string(must[[]byte](s.t)(io.ReadAll(res.Body)))
}

func (v *server) client() *warifu.Client {
	t := v.installation.t
	t.Helper()
	client := must[*warifu.Client](t)(warifu.New("http://"+v.api, warifu.WithAPIKey(v.installation.key), warifu.WithCloseTimeout(time.Second)))
	t.Cleanup(func() { _ = client.Close() }) // the server may be gone
	return client
}

func processEvent(ctx context.Context, client *warifu.Client, consumer, id string) error {
	_, err := client.Do(ctx, warifu.Event{Consumer: consumer, ID: id}, func(context.Context, warifu.Grant) (warifu.Completion, error) {
		return warifu.Completion{Body: []byte("the result of " + id)}, nil
	})
	return err
}

// withLoad processes a few new events of a consumer every half second, until the test ends.
func (v *server) withLoad(consumer string) *server {
	t, client := v.installation.t, v.client()
	var workers sync.WaitGroup
	workers.Go(func() {
		for backoff.Sleep(t.Context(), 500*time.Millisecond) == nil {
			for range 4 {
				workers.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					defer cancel()
					_ = processEvent(ctx, client, consumer, uuid.New().String()) // injected faults make some calls fail
				})
			}
		}
	})
	t.Cleanup(workers.Wait)
	return v
}
