package console

import (
	"bytes"
	"crypto/rand"
	"embed"
	"encoding/base64"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/warifu/warifu/server/static"
)

const (
	indexFile = "index.html"
	// Files in assets have a content hash in their names, so browsers may cache them forever.
	assets = "assets/"
	// nonceBytes is the size of each response's content security policy nonce.
	nonceBytes = 16
)

// page serves the single-page app and its static files.
type page struct {
	files  map[string]lazyFile
	base   string
	signOn bool
	index  *template.Template
}

// newPage loads the app. It makes relative URLs absolute, because they would break when the same
// index.html is served for a nested route such as /console/claims/x.
func newPage(files fs.FS, base string, signOn bool) (*page, error) {
	raw, err := fs.ReadFile(files, indexFile)
	if err != nil {
		return nil, fmt.Errorf("the console is not built: %w", err)
	}
	text := string(raw)
	if !strings.Contains(text, "{{.Nonce}}") || !strings.Contains(text, "{{.Base}}") {
		return nil, errors.New("the console page has no placeholders for the nonce and base path")
	}
	index, err := template.New(indexFile).Parse(strings.ReplaceAll(text, `"./`, `"{{.Base}}`))
	if err != nil {
		return nil, fmt.Errorf("parse the console page template: %w", err)
	}
	p := &page{base: base, signOn: signOn, index: index}
	if p.files, err = listFiles(files); err != nil {
		return nil, err
	}
	if _, err := p.render("nonce"); err != nil {
		return nil, err
	}
	return p, nil
}

func (p *page) render(nonce string) ([]byte, error) {
	var out bytes.Buffer
	data := struct {
		Nonce, Base string
		SignOn      bool
	}{nonce, p.base, p.signOn}
	if err := p.index.Execute(&out, data); err != nil {
		return nil, fmt.Errorf("render the console page: %w", err)
	}
	return out.Bytes(), nil
}

// ServeHTTP serves static files, and index.html for the app's client-side routes.
func (p *page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		writeError(w, http.StatusMethodNotAllowed, "method not allowed; use GET or HEAD", "")
		return
	}
	name := strings.TrimPrefix(path.Clean(r.URL.Path), "/")
	if load := p.files[name]; load != nil {
		if f, err := load(); err != nil {
			http.Error(w, "cannot read the file", http.StatusInternalServerError)
		} else {
			f.ServeHTTP(w, r)
		}
		return
	}
	switch {
	case strings.HasPrefix(name+"/", assets) || path.Ext(name) == ".js":
		http.NotFound(w, r)
	case name != "" && !strings.Contains(r.Header.Get("Accept"), "text/html"):
		writeError(w, http.StatusNotAcceptable, "this URL serves only HTML; open it in a browser", "")
	default:
		p.serveIndex(w)
	}
}

func (p *page) serveIndex(w http.ResponseWriter) {
	raw := make([]byte, nonceBytes)
	_, _ = rand.Read(raw) // never returns an error
	nonce := base64.RawURLEncoding.EncodeToString(raw)
	body, err := p.render(nonce)
	if err != nil {
		http.Error(w, "cannot render the page", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Security-Policy", contentSecurityPolicy(nonce))
	_, _ = w.Write(body) // the client may have disconnected
}

// contentSecurityPolicy allows only the app's own resources. The nonce admits styles that libraries
// create at run time.
func contentSecurityPolicy(nonce string) string {
	return "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-" + nonce + "'; img-src 'self' data:; font-src 'self'; " +
		"connect-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
}

// lazyFile reads a file on its first call. Most servers never serve the console, and so save the memory.
type lazyFile func() (*static.File, error)

// listFiles returns every file except index.html.
func listFiles(build fs.FS) (map[string]lazyFile, error) {
	files := map[string]lazyFile{}
	err := fs.WalkDir(build, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || name == indexFile {
			return err
		}
		contentType, cacheControl := mime.TypeByExtension(path.Ext(name)), static.Asked
		if contentType == "" {
			contentType = "application/octet-stream"
		}
		if strings.HasPrefix(name, assets) {
			cacheControl = static.Kept
		}
		files[name] = sync.OnceValues(func() (*static.File, error) {
			body, err := fs.ReadFile(build, name)
			return static.New(contentType, cacheControl, body), err
		})
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the page's files: %w", err)
	}
	return files, nil
}

// dist is the output of `make console`.
//
//go:embed all:dist
var dist embed.FS

// Files returns the web app that is embedded in the binary.
func Files() fs.FS {
	files, err := fs.Sub(dist, "dist")
	if err != nil {
		panic(err) // unreachable: the path is a valid constant
	}
	return files
}
