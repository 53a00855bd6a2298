package console

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// builtFiles imitates the output of the web app's build.
var builtFiles = fstest.MapFS{
	"index.html": {Data: []byte(`<!doctype html><meta name="csp-nonce" content="{{.Nonce}}"><meta name="warifu-base" content="{{.Base}}">` +
		`<script src="./theme.js"></script><script type="module" src="./assets/index-abc.js"></script>`)},
	"theme.js":            {Data: []byte("theme")},
	"icon.svg":            {Data: []byte("<svg/>")},
	"assets/index-abc.js": {Data: []byte("app")},
}

// fixture is a console with an API key for each role. Its stub API records the path of each
// call that reaches it, and responds with 418.
type fixture struct {
	*sharedState
	console *Console
}

// sharedState is what all servers of a test share.
type sharedState struct {
	notes    *faultyNotes
	dir      *tenant.Directory
	keys     map[string]string // by name
	keyRows  map[string]tenant.Key
	now      time.Time
	apiCalls []string
}

var scopesByKeyName = map[string]tenant.Scope{
	"claimer": tenant.ScopeClaim,
	"viewer":  tenant.ScopeRead,
	"decider": tenant.ScopeResolve,
	// The scopes that a new team member typically gets.
	"operator": tenant.ScopeClaim | tenant.ScopeRead | tenant.ScopeResolve,
	"owner":    tenant.ScopeRead | tenant.ScopeResolve | tenant.ScopeAdminTenant,
}

func newFixture(t *testing.T, publicPath string) *fixture {
	t.Helper()
	r := &fixture{sharedState: &sharedState{keys: map[string]string{}, keyRows: map[string]tenant.Key{}, now: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)}}
	for name, s := range scopesByKeyName {
		text, key := tenant.NewKey("test")
		key.Scopes = s
		r.keys[name], r.keyRows[name] = text, key
	}
	r.dir = tenant.NewDirectory(r.keyTable(t))
	clock := func() time.Time { return r.now }
	r.notes = &faultyNotes{model: storagetest.NewRegistryModel(clock)}
	var err error
	r.console, err = New(Config{
		Files: builtFiles, PublicPath: publicPath, Directory: r.dir, Throttle: interceptor.NewThrottle(3), Version: "v1", Notes: r.notes, Clock: clock,
		API: http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			r.apiCalls = append(r.apiCalls, q.URL.Path)
			w.WriteHeader(http.StatusTeapot)
		}),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// faultyNotes is the session store. It counts calls, and fails as unavailable (down) or corrupt (broken).
type faultyNotes struct {
	model         *storagetest.RegistryModel
	reads, writes atomic.Int64
	down, broken  atomic.Bool
	// beforeSwap runs just before a note is swapped.
	beforeSwap func()
}

func (f *faultyNotes) count(ctx context.Context, n *atomic.Int64) error {
	n.Add(1)
	if err := ctx.Err(); err != nil {
		return err
	}
	if f.down.Load() {
		return storage.ErrUnavailable
	}
	if f.broken.Load() {
		return storage.ErrDamaged
	}
	return nil
}

func (f *faultyNotes) SwapNote(ctx context.Context, name string, was, doc []byte, ttl time.Duration) (bool, error) {
	if err := f.count(ctx, &f.writes); err != nil {
		return false, err
	}
	if f.beforeSwap != nil {
		f.beforeSwap()
	}
	return f.model.SwapNote(ctx, name, was, doc, ttl)
}

func (f *faultyNotes) PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error {
	if err := f.count(ctx, &f.writes); err != nil {
		return err
	}
	return f.model.PutNote(ctx, name, doc, ttl)
}

func (f *faultyNotes) RenewNote(ctx context.Context, name string, ttl time.Duration) (registry.Note, bool, error) {
	if err := f.count(ctx, &f.writes); err != nil {
		return registry.Note{}, false, err
	}
	return f.model.RenewNote(ctx, name, ttl)
}

func (f *faultyNotes) DropNote(ctx context.Context, name string) error {
	if err := f.count(ctx, &f.writes); err != nil {
		return err
	}
	return f.model.DropNote(ctx, name)
}

func (f *faultyNotes) Notes(ctx context.Context, prefix string) (registry.Notes, error) {
	if err := f.count(ctx, &f.reads); err != nil {
		return registry.Notes{}, err
	}
	return f.model.Notes(ctx, prefix)
}

// anotherServer starts a console that shares the store, the keys and the clock.
func (r *fixture) anotherServer(t *testing.T, change ...func(*Config)) *fixture {
	t.Helper()
	cfg := r.console.Config
	for _, c := range change {
		c(&cfg)
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{sharedState: r.sharedState, console: c}
}

// keyTable returns a table of all keys, in which the named ones are revoked.
func (r *fixture) keyTable(t *testing.T, revoked ...string) *tenant.Table {
	t.Helper()
	var keys []tenant.Key
	for name, key := range r.keyRows {
		key.Revoked = strings.Contains(strings.Join(revoked, " "), name)
		keys = append(keys, key)
	}
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Keys: keys}})
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// requestOption modifies a test request.
type requestOption func(*http.Request)

func withHeader(name, value string) requestOption {
	return func(q *http.Request) { q.Header.Set(name, value) }
}

func withSession(token string) requestOption {
	return func(q *http.Request) { q.AddCookie(&http.Cookie{Name: cookieName, Value: token}) }
}

func (r *fixture) do(method, path, body string, opts ...requestOption) *httptest.ResponseRecorder {
	q := httptest.NewRequest(method, "http://console.example"+path, strings.NewReader(body))
	for _, opt := range opts {
		opt(q)
	}
	w := httptest.NewRecorder()
	r.console.ServeHTTP(w, q)
	return w
}

var (
	asJSON       = withHeader("Content-Type", "application/json")
	asActiveUser = withHeader(activeHeader, "1")
)

func signInBody(key string) string { return `{"key":"` + key + `"}` }

// signIn returns the token of a session.
func (r *fixture) signIn(t *testing.T, name string, opts ...requestOption) string {
	t.Helper()
	w := r.do(http.MethodPost, "/console/session", signInBody(r.keys[name]), append(opts, asJSON)...)
	if w.Code != http.StatusOK {
		t.Fatalf("sign-in as %s: %d %s, want 200", name, w.Code, w.Body)
	}
	return sessionCookie(t, w)
}

func sessionCookie(t *testing.T, w *httptest.ResponseRecorder) string {
	t.Helper()
	for _, c := range w.Result().Cookies() {
		if c.Name == cookieName {
			return c.Value
		}
	}
	t.Fatal("no cookie was set")
	return ""
}

// isSignedIn reports whether the console accepts the session token.
func (r *fixture) isSignedIn(token string) bool {
	return r.do(http.MethodGet, "/console/session", "", withSession(token)).Code == http.StatusOK
}

// callAPI calls the API as the web app does. Status 418 means that the call reached the API.
func (r *fixture) callAPI(token string, opts ...requestOption) *httptest.ResponseRecorder {
	return r.do(http.MethodPost, "/console/api/warifu.v1.S/M", "{}", append([]requestOption{withSession(token), asJSON, withHeader("Connect-Protocol-Version", "1")}, opts...)...)
}
