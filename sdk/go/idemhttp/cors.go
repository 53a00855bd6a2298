package idemhttp

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/warifu/warifu/sdk/go/shared/cors"
)

// Replays and error responses skip the wrapped handler, and any CORS middleware inside it. This
// file gives them the application's CORS headers. It never sends the handler an OPTIONS request to
// find them, because a handler that ignores the method would run its effect.

const corsEntriesMax = 1024

// corsHeaders are stored even if Config.AllowHeaders omits them.
var corsHeaders = []string{cors.AllowOrigin, cors.AllowCredentials, cors.ExposeHeaders}

// applyCORS lets the request's origin read the response, if p allows it.
func (x *exchange) applyCORS(p cors.Permission) {
	if !p.Allowed() {
		return
	}
	h := x.w.Header()
	p.Allow(h, x.r.Header.Get("Origin"))
	addToList(h, cors.ExposeHeaders, listItems(p.Expose))
	addToList(h, "Vary", []string{"Origin"})
}

// replayCORS moves the stored CORS headers that apply to this request's origin to the response, and
// deletes the others.
func (x *exchange) replayCORS(stored http.Header) {
	h, permission := x.w.Header(), cors.PermissionFor(x.r.Header.Get("Origin"), stored)
	if !permission.Allowed() && len(stored[cors.AllowOrigin]) > 0 {
		maps.DeleteFunc(stored, func(name string, _ []string) bool { return strings.HasPrefix(name, "Access-Control-") })
	}
	for _, name := range []string{cors.ExposeHeaders, "Vary"} {
		addToList(h, name, listItems(stored[name]))
		stored.Del(name)
	}
	stored.Del(cors.AllowOrigin)
	stored.Del(cors.AllowCredentials)
	if x.m.cfg.CORS == nil {
		x.applyCORS(permission)
	}
	x.addCORS()
}

// addCORS applies the application's policy to a response that has no permission yet.
func (x *exchange) addCORS() {
	h, origin := x.w.Header(), x.r.Header.Get("Origin")
	if origin == "" || h.Get(cors.AllowOrigin) != "" {
		return
	}
	if x.m.cfg.CORS == nil {
		x.applyCORS(x.m.cors.Get(cors.NewKey(x.r, x.r.Method, requestPath(x.r))))
		return
	}
	w := headerWriter{}
	empty := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	x.m.cfg.CORS(empty).ServeHTTP(w, withoutBody(x.r))
	x.applyCORS(cors.PermissionFor(origin, w.Header()))
	addToList(h, "Vary", []string{"Origin"})
}

// headerWriter is a ResponseWriter that keeps only the headers.
type headerWriter http.Header

func (w headerWriter) Header() http.Header       { return http.Header(w) }
func (headerWriter) Write(p []byte) (int, error) { return len(p), nil }
func (headerWriter) WriteHeader(int)             {}

// passThrough serves a request whose method needs no key. If it is the preflight of one that does,
// the handler's permission is remembered.
func (m *Middleware) passThrough(next http.Handler, w http.ResponseWriter, r *http.Request) {
	method := r.Header.Get(cors.RequestMethod)
	if r.Method != http.MethodOptions || !slices.Contains(m.cfg.Methods, method) {
		next.ServeHTTP(w, r)
		return
	}
	before := w.Header().Clone()
	next.ServeHTTP(w, r)
	m.rememberCORS(r, method, changedHeaders(before, w.Header()))
}

// rememberCORS keeps the permission that the handler's response gave to r's origin.
func (m *Middleware) rememberCORS(r *http.Request, method string, response http.Header) {
	if origin := r.Header.Get("Origin"); origin != "" {
		m.cors.Put(cors.NewKey(r, method, requestPath(r)), cors.PermissionFor(origin, response))
	}
}
