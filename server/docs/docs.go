// Package docs serves the project's Markdown documentation as HTML, with a search that needs no
// JavaScript. [New] renders and validates every page once.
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
	// Path is the site's URL path, relative to Config.PublicPath.
	Path = "/docs/"
	// repository is the base URL for links that leave the docs directory.
	repository = "https://github.com/warifu/warifu/blob/main/"
	// openAPI is the path by which pages link to the OpenAPI document.
	openAPI = "../api/openapi.json"

	indexPage = "README.md"
)

// Config configures a [Site].
type Config struct {
	// Pages holds Markdown, PNG and SVG files. The top README.md defines the navigation: its headings
	// are the sections and its links are the entries. A subdirectory's README.md lists that directory's
	// pages.
	Pages fs.FS
	// OpenAPI is served as openapi.json below Path.
	OpenAPI []byte
	// PublicPath is the prefix that a reverse proxy adds before Path, such as "/warifu".
	PublicPath string
	// Version appears in each page's footer.
	Version string
}

// Site serves the documents. It never changes, and is safe for concurrent use.
type Site struct {
	layout *layout
	pages  []*page // in the order of the navigation
	files  map[string]*static.File
	base   string
}

// New renders all pages. It reports broken links, missing or repeated titles, and pages that no
// README.md lists.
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
	if err := s.render(pages, cfg); err != nil {
		return nil, fmt.Errorf("docs: %w", err)
	}
	s.files[styleFile] = static.New("text/css; charset=utf-8", static.Asked, style)
	s.files["icon.svg"] = static.New("image/svg+xml", static.Asked, icon)
	if cfg.OpenAPI != nil {
		s.files[path.Base(openAPI)] = static.New("application/json", static.Asked, cfg.OpenAPI)
	}
	return s, nil
}

// OnDemand calls [New] on the first request, so that rendering does not delay the server's start.
// If New fails, every request gets status 500 with the error.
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

// render adds each page to s.files, as HTML and as Markdown.
func (s *Site) render(pages pageSet, cfg Config) error {
	links := linkResolver{
		pages: pages, base: s.base, hasOpenAPI: cfg.OpenAPI != nil,
		addImage: func(file string) error { return s.addImage(cfg.Pages, file) },
	}
	var errs []error
	for i, p := range s.pages {
		body, err := p.render(links)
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

var imageTypes = map[string]string{".png": "image/png", ".svg": "image/svg+xml"}

func (s *Site) addImage(files fs.FS, name string) error {
	body, err := fs.ReadFile(files, name)
	contentType := imageTypes[path.Ext(name)]
	if err != nil || contentType == "" {
		return fmt.Errorf("image %s is not a PNG or SVG file of this site", name)
	}
	s.files[name] = static.New(contentType, static.Asked, body)
	return nil
}

// ServeHTTP serves GET and HEAD requests under Path. The caller must strip PublicPath first.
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
	case !inside: // "/docs" without the trailing slash
		http.Redirect(w, r, s.base, http.StatusMovedPermanently)
	case name == searchPage:
		s.search(w, r)
	case f != nil:
		f.ServeHTTP(w, r)
	case name != "" && s.files[name+"/"] != nil:
		http.Redirect(w, r, s.base+name+"/", http.StatusMovedPermanently) //nolint:gosec // the target is a known page of this site
	default:
		s.serveView(w, r, http.StatusNotFound, view{Title: "Page not found", Missing: true})
	}
}

// serveView renders a page that depends on the request.
func (s *Site) serveView(w http.ResponseWriter, r *http.Request, status int, data view) {
	rendered, err := s.layout.execute(data)
	if err != nil {
		http.Error(w, "cannot render the page", http.StatusInternalServerError)
		return
	}
	static.New("text/html; charset=utf-8", static.Asked, rendered).Serve(w, r, status)
}

// contentSecurityPolicy allows only the site's styles, images and search form.
const contentSecurityPolicy = "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
