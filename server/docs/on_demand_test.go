package docs_test

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/warifu/warifu/server/docs"
)

// countedFS counts what is opened.
type countedFS struct {
	fs.FS
	opened int
}

func (c *countedFS) Open(name string) (fs.File, error) {
	c.opened++
	return c.FS.Open(name)
}

// A failure to build the site is cached too.
func TestOnDemandReadsPagesOnlyForTheFirstRequest(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		page, wantBody string
		status         int
	}{
		{"# Welcome\n", "Welcome", http.StatusOK},
		{"# Welcome\n\n[gone](gone.md)\n", "gone.md", http.StatusInternalServerError},
	} {
		pages := &countedFS{FS: fstest.MapFS{"README.md": {Data: []byte(c.page)}}}
		site := docs.OnDemand(docs.Config{Pages: pages})
		if pages.opened != 0 {
			t.Error("pages were read before the first request")
		}
		for _, first := range []bool{true, false} {
			pages.opened = 0
			w := httptest.NewRecorder()
			site.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, docs.Path, http.NoBody))
			if w.Code != c.status || !strings.Contains(w.Body.String(), c.wantBody) || (pages.opened > 0) != first {
				t.Errorf("first request %v: status %d, %d files opened, body %s; want %d with %q, and reads only the first time", first, w.Code, pages.opened, w.Body, c.status, c.wantBody)
			}
		}
	}
}
