// Package docs serves the project's documents to browsers: Markdown that is rendered
// once, when the site is made, and a search that needs no script. What is wrong with
// a page, such as a link that leads nowhere, is found then too.
package docs

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/warifu/warifu/server/static"
)

const (
	// Path is where the site is, below Config.PublicPath.
	Path = "/docs/"
	// repository is where links lead that leave the folder of the documents.
	repository = "https://github.com/warifu/warifu/blob/main/"
	// openAPI is the description of the API, as documents link to it, and below Path.
	openAPI = "../api/openapi.json"

	indexPage = "README.md"
)

// Config is what a site is made of.
type Config struct {
	// Pages are Markdown files, in folders or not. README.md lists them, under the
	// headings that are the sections of the navigation; the README.md of a folder
	// lists those of the folder.
	Pages fs.FS
	// OpenAPI is served as openapi.json below Path.
	OpenAPI []byte
	// PublicPath is what browsers see before Path; empty or like "/warifu".
	PublicPath string
	// Version is said at the foot of each page.
	Version string
}

// Site serves the documents. It never changes, and is safe for concurrent use.
type Site struct {
	layout *layout
	pages  []*page // in the order of the navigation
	files  map[string]*static.File
	base   string
}

// New reads and renders all pages, and reports all that is wrong with them: links
// that lead nowhere, titles that are missing or given twice, pages that no list has.
func New(cfg Config) (*Site, error) {
	if cfg.Pages == nil {
		return nil, errors.New("docs: Pages is missing")
	}
	s := &Site{base: cfg.PublicPath + Path, files: map[string]*static.File{}}
	pages, err := readPages(cfg.Pages)
	if err != nil {
		return nil, fmt.Errorf("docs: %w", err)
	}
	contents, err := pages.buildNavigation()
	if err != nil {
		return nil, fmt.Errorf("docs: %w", err)
	}
	if s.layout, err = newLayout(s.base, cfg.Version, contents); err != nil {
		return nil, fmt.Errorf("docs: %w", err)
	}
	s.pages = contents.pages()
	if err := s.render(pages, cfg.OpenAPI != nil); err != nil {
		return nil, fmt.Errorf("docs: %w", err)
	}
	s.files[styleFile] = static.New("text/css; charset=utf-8", static.Asked, style)
	s.files["icon.svg"] = static.New("image/svg+xml", static.Asked, icon)
	if cfg.OpenAPI != nil {
		s.files[path.Base(openAPI)] = static.New("application/json", static.Asked, cfg.OpenAPI)
	}
	return s, nil
}

// OnDemand serves the site that New makes when the first reader comes, so that a server
// that starts does not render pages while claims wait. Where New fails, every request
// is answered 500 with its error.
func OnDemand(cfg Config) http.Handler {
	load := sync.OnceValues(func() (*Site, error) { return New(cfg) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		site, err := load()
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		site.ServeHTTP(w, r)
	})
}

// render makes the files of all pages: the page, and the Markdown it is of.
func (s *Site) render(pages pageSet, hasOpenAPI bool) error {
	var errs []error
	for i, p := range s.pages {
		body, err := p.render(linkResolver{pages: pages, base: s.base, hasOpenAPI: hasOpenAPI})
		if err != nil {
			errs = append(errs, err)
			continue
		}
		data := view{Title: p.title, Body: body, Page: p, Headings: p.headings[1:]}
		if i > 0 {
			data.Previous = s.pages[i-1]
		}
		if i+1 < len(s.pages) {
			data.Next = s.pages[i+1]
		}
		rendered, err := s.layout.execute(data)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", p.file, err))
			continue
		}
		s.files[p.urlPath()] = static.New("text/html; charset=utf-8", static.Asked, rendered)
		s.files[p.file] = static.New("text/markdown; charset=utf-8", static.Asked, p.source)
	}
	return errors.Join(errs...)
}

// ServeHTTP answers GET and HEAD below Path, which PublicPath was taken from.
func (s *Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		h.Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed; use GET or HEAD", http.StatusMethodNotAllowed)
		return
	}
	name, inside := strings.CutPrefix(r.URL.Path, Path)
	switch f := s.files[name]; {
	case !inside: // Path without its slash
		http.Redirect(w, r, s.base, http.StatusMovedPermanently)
	case name == searchPage:
		s.search(w, r)
	case f != nil:
		f.ServeHTTP(w, r)
	case name != "" && s.files[name+"/"] != nil:
		http.Redirect(w, r, s.base+name+"/", http.StatusMovedPermanently) //nolint:gosec // to a page of ours: it was looked up
	default:
		s.serveView(w, r, http.StatusNotFound, view{Title: "Page not found", Missing: true})
	}
}

// serveView makes a page for one request.
func (s *Site) serveView(w http.ResponseWriter, r *http.Request, status int, data view) {
	rendered, err := s.layout.execute(data)
	if err != nil { // each kind of page is made in tests, and its data is bounded
		http.Error(w, "cannot render the page", http.StatusInternalServerError)
		return
	}
	static.New("text/html; charset=utf-8", static.Asked, rendered).Serve(w, r, status)
}

// contentSecurityPolicy lets a page have its style and its search, and nothing else.
const contentSecurityPolicy = "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
