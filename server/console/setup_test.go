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

// built is a page as the build leaves it.
var built = fstest.MapFS{
	"index.html": {Data: []byte(`<!doctype html><meta name="csp-nonce" content="{{.Nonce}}"><meta name="warifu-base" content="{{.Base}}">` +
		`<script src="./theme.js"></script><script type="module" src="./assets/index-abc.js"></script>`)},
	"theme.js":            {Data: []byte("theme")},
	"icon.svg":            {Data: []byte("<svg/>")},
	"assets/index-abc.js": {Data: []byte("app")},
}

// rig is a console with a key for each role, before an API that says what reached it.
type rig struct {
	*around
	console *Console
}

// around is what servers share.
type around struct {
	notes   *faultyNotes
	dir     *tenant.Directory
	keys    map[string]string // by name
	ids     map[string]tenant.Key
	now     time.Time
	reached []string
}

var scopes = map[string]tenant.Scope{
	"claimer": tenant.ScopeClaim,
	"viewer":  tenant.ScopeRead,
	"decider": tenant.ScopeResolve,
	// What a newcomer is given.
	"operator": tenant.ScopeClaim | tenant.ScopeRead | tenant.ScopeResolve,
	"owner":    tenant.ScopeRead | tenant.ScopeResolve | tenant.ScopeAdminTenant,
}

func setup(t *testing.T, public string) *rig {
	t.Helper()
	r := &rig{around: &around{keys: map[string]string{}, ids: map[string]tenant.Key{}, now: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)}}
	for name, s := range scopes {
		text, key := tenant.NewKey("test")
		key.Scopes = s
		r.keys[name], r.ids[name] = text, key
	}
	r.dir = tenant.NewDirectory(r.table(t))
	clock := func() time.Time { return r.now }
	r.notes = &faultyNotes{model: storagetest.NewRegistryModel(clock)}
	var err error
	r.console, err = New(Config{
		Files: built, PublicPath: public, Directory: r.dir, Throttle: interceptor.NewThrottle(3), Version: "v1", Notes: r.notes, Clock: clock,
		API: http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			r.reached = append(r.reached, q.URL.Path)
			w.WriteHeader(http.StatusTeapot)
		}),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// faultyNotes count what they are asked, and fail when a test says so.
type faultyNotes struct {
	model         *storagetest.RegistryModel
	reads, writes atomic.Int64
	down, broken  atomic.Bool
	// before is called when a note is about to be swapped.
	before func()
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
	if f.before != nil {
		f.before()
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

// second is another server beside the first, with the same store and keys.
func (r *rig) second(t *testing.T, change ...func(*Config)) *rig {
	t.Helper()
	cfg := r.console.Config
	for _, c := range change {
		c(&cfg)
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &rig{around: r.around, console: c}
}

// table has all keys but those of these names.
func (r *rig) table(t *testing.T, without ...string) *tenant.Table {
	t.Helper()
	var keys []tenant.Key
	for name, key := range r.ids {
		key.Revoked = strings.Contains(strings.Join(without, " "), name)
		keys = append(keys, key)
	}
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Keys: keys}})
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// asked is a request that is made up by options.
type asked func(*http.Request)

func with(name, value string) asked {
	return func(q *http.Request) { q.Header.Set(name, value) }
}

func cookie(token string) asked {
	return func(q *http.Request) { q.AddCookie(&http.Cookie{Name: cookieName, Value: token}) }
}

func (r *rig) do(method, path, body string, opts ...asked) *httptest.ResponseRecorder {
	q := httptest.NewRequest(method, "http://console.example"+path, strings.NewReader(body))
	for _, opt := range opts {
		opt(q)
	}
	w := httptest.NewRecorder()
	r.console.ServeHTTP(w, q)
	return w
}

var (
	asJSON = with("Content-Type", "application/json")
	there  = with(activeHeader, "1")
)

func message(key string) string { return `{"key":"` + key + `"}` }

// signIn returns the token of a session.
func (r *rig) signIn(t *testing.T, name string, opts ...asked) string {
	t.Helper()
	w := r.do(http.MethodPost, "/console/session", message(r.keys[name]), append(opts, asJSON)...)
	if w.Code != http.StatusOK {
		t.Fatalf("%s: %d %s", name, w.Code, w.Body)
	}
	return cookieOf(t, w)
}

func cookieOf(t *testing.T, w *httptest.ResponseRecorder) string {
	t.Helper()
	for _, c := range w.Result().Cookies() {
		if c.Name == cookieName {
			return c.Value
		}
	}
	t.Fatal("no cookie was set")
	return ""
}

// lives reports whether a session is one.
func (r *rig) lives(token string) bool {
	return r.do(http.MethodGet, "/console/session", "", cookie(token)).Code == http.StatusOK
}

// call is a call of the API as the page makes it.
func (r *rig) call(token string, opts ...asked) *httptest.ResponseRecorder {
	return r.do(http.MethodPost, "/console/api/warifu.v1.S/M", "{}", append([]asked{cookie(token), asJSON, with("Connect-Protocol-Version", "1")}, opts...)...)
}
