package docs

import (
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	pages "github.com/warifu/warifu/docs"
)

const root = "../.."

// get sends a GET request. Headers are name and value pairs.
func get(t *testing.T, s *Site, url string, headers ...string) *httptest.ResponseRecorder {
	t.Helper()
	return request(t, s, http.MethodGet, url, headers...)
}

func request(t *testing.T, s *Site, method, url string, headers ...string) *httptest.ResponseRecorder {
	t.Helper()
	r := httptest.NewRequest(method, url, http.NoBody)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w
}

func TestEveryPageOnDiskIsEmbedded(t *testing.T) {
	t.Parallel()
	disk := os.DirFS(filepath.Join(root, "docs"))
	err := fs.WalkDir(disk, ".", func(name string, _ fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(name, ".md") {
			if _, err := fs.Stat(pages.Files, name); err != nil {
				t.Errorf("docs/docs.go does not embed %s", name)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestImagesAreLinkedAndServedWithTheirType(t *testing.T) {
	t.Parallel()
	site, err := New(Config{PublicPath: "/warifu", Pages: fstest.MapFS{
		"README.md":    {Data: []byte("# Home\n\n## Part\n\n[A](dir/a.md)\n")},
		"dir/a.md":     {Data: []byte("# A\n\n![x](../images/x.png) ![y](../images/y.svg)\n")},
		"images/x.png": {Data: []byte("pixels")},
		"images/y.svg": {Data: []byte("<svg/>")},
	}})
	if err != nil {
		t.Fatal(err)
	}
	if page := get(t, site, "/docs/dir/a").Body.String(); !strings.Contains(page, `<img src="/warifu/docs/images/x.png"`) {
		t.Errorf("the page does not show the image:\n%s", page)
	}
	if got := get(t, site, "/docs/images/y.svg").Header().Get("Content-Type"); got != "image/svg+xml" {
		t.Errorf("Content-Type of the SVG image = %q, want image/svg+xml", got)
	}
	if got := get(t, site, "/docs/images/x.png"); got.Body.String() != "pixels" || got.Header().Get("Content-Type") != "image/png" {
		t.Errorf("PNG = %q with headers %v, want its bytes as image/png", got.Body, got.Header())
	}
}

// Each row replaces or adds one file of a valid site. An empty wantErr means no error.
func TestNewReportsInvalidPagesByName(t *testing.T) {
	t.Parallel()
	const index = "# Home\n\n## Part\n\n- [A](a.md)\n- [B](dir/README.md)\n"
	for _, c := range []struct{ name, file, text, wantErr string }{
		{"valid links", "a.md", "# A\n\n[b](dir/README.md#part-one) [src](../server/x.go) [i](.) [self](#a)\n", ""},
		{"a comment", "a.md", "# A\n\n<!-- not run: needs a disk -->\ntext\n\ntext <!-- so --> text\n", ""},
		{"link to a missing page", "a.md", "# A\n\n[x](x.md)\n", "a.md: linked page x.md does not exist"},
		{"link to a missing heading", "a.md", "# A\n\n[b](dir/README.md#two)\n", `dir/README.md has no heading "two"`},
		{"link to a missing heading on the same page", "a.md", "# A\n\n[b](#two)\n", `a.md has no heading "two"`},
		{"link outside the repository", "a.md", "# A\n\n[x](../../etc/passwd)\n", "is outside of the repository"},
		{"malformed link", "a.md", "# A\n\n[x](%zz)\n", "a.md: the link"},
		{"duplicate title", "a.md", "# B\n", `same title "B"`},
		{"no title", "a.md", "## A\n", "a.md: the page must start with a title"},
		{"no text", "a.md", "", "a.md: the page must start with a title"},
		{"HTML", "a.md", "# A\n\n<div>x</div>\n", "a.md: raw HTML is not supported"},
		{"HTML behind a comment", "a.md", "# A\n\n<!-- a --> <b>x</b>\n", "a.md: raw HTML is not supported"},
		{"HTML in text", "a.md", "# A\n\nof <b>it</b>\n", "a.md: raw HTML is not supported: <b>"},
		{"a picture", "a.md", "# A\n\n![x](x.png)\n", "a.md: image x.png is not a PNG or SVG file of this site"},
		{"a remote picture", "a.md", "# A\n\n![x](https://example.com/x.png)\n", "is not a PNG or SVG file of this site"},
		{"unlisted page", "c.md", "# C\n", "no README.md lists c.md"},
		{"unlisted page in a directory", "dir/c.md", "# C\n", "no README.md lists dir/c.md"},
		{"index without a list", "README.md", "# Home\n\n[A](a.md) [B](dir/README.md)\n", "no README.md lists a.md"},
		{"index as a table", "README.md", "# Home\n\n## Part\n\n| page |\n|---|\n| [A](a.md) |\n| [B](dir) |\n", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			files := fstest.MapFS{
				"README.md": {Data: []byte(index)}, "a.md": {Data: []byte("# A\n")},
				"dir/README.md": {Data: []byte("# B\n\n## Part *one*\n\n| |\n|---|\n| [d](d.md) |\n")}, "dir/d.md": {Data: []byte("# D\n")},
			}
			files[c.file] = &fstest.MapFile{Data: []byte(c.text)}
			_, err := New(Config{Pages: files})
			if got := fmt.Sprint(err); (err == nil) != (c.wantErr == "") || !strings.Contains(got, c.wantErr) {
				t.Errorf("New() = %v, want %q", err, c.wantErr)
			}
		})
	}
	if _, err := New(Config{}); err == nil {
		t.Error("New succeeded without pages")
	}
	if _, err := New(Config{Pages: fstest.MapFS{}}); err == nil {
		t.Error("New succeeded without a README.md")
	}
}

// A page must contain every word. The results page escapes the query.
func TestSearchRanksTitlesThenHeadingsThenText(t *testing.T) {
	t.Parallel()
	files := fstest.MapFS{
		"README.md": {Data: []byte("# Home\n\n## Part\n\n- [1](1.md)\n- [2](2.md)\n- [3](3.md)\n")},
		"1.md":      {Data: []byte("# One\n\nThe fence, the fence, the fence, the fence, the fence, the fence. <x@example.com>\n")},
		"2.md":      {Data: []byte("# Two\n\n## What a *fence* is\n\nA number.\n")},
		"3.md":      {Data: []byte("# Fences\n\n```sh\nwarifu once --consumer x\n```\n")},
	}
	s, err := New(Config{Pages: files})
	if err != nil {
		t.Fatal(err)
	}
	// Each query maps to the files that it must find, best first.
	for query, want := range map[string]string{
		"fence": "3.md 2.md 1.md", "FENCE number": "2.md", "fence unheard": "", "--consumer": "3.md", "": "", "  ,; ": "",
		"number number number number number number unheard": "2.md", // only the first six words count
	} {
		var got []string
		for _, f := range s.find(query) {
			got = append(got, f.Page.file)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%q: %q, want %q", query, got, want)
		}
	}
	body := get(t, s, "/docs/search?q=fence+%3Cscript%3E").Body.String()
	if strings.Contains(body, "<script") || !strings.Contains(body, "No page contains all") || !strings.Contains(body, "&lt;script&gt;") {
		t.Errorf("want no results and the query escaped, got:\n%s", body)
	}
	body = get(t, s, "/docs/search?q=fence").Body.String()
	for _, want := range []string{`href="/docs/2#what-a-fence-is"`, "The <mark>fence</mark>, the", "3 pages found."} {
		if !strings.Contains(body, want) {
			t.Errorf("the results lack %s:\n%s", want, body)
		}
	}
	if w := get(t, s, "/docs/search?q=%ff"+strings.Repeat("ab%20", 4000)); w.Code != http.StatusOK || w.Body.Len() > 20_000 {
		t.Errorf("huge invalid query: status %d, %d bytes, want 200 and at most 20,000", w.Code, w.Body.Len())
	}
}

func TestHeadingIDsMatchGitHubs(t *testing.T) {
	t.Parallel()
	ids := headingIDs{}
	// Each pair is a heading and its ID.
	for _, c := range [][2]string{
		{"Which guarantee do I get?", "which-guarantee-do-i-get"}, {"`warifu once`, and --more", "warifu-once-and---more"},
		{"Same", "same"}, {"Same", "same-1"}, {"Über snake_case", "über-snake_case"},
	} {
		if got := string(ids.Generate([]byte(c[0]), 0)); got != c[1] {
			t.Errorf("%s: %s, want %s", c[0], got, c[1])
		}
	}
}
