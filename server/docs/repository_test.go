//go:build !race

package docs

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	// mention matches a page's path in a message, an alert, a comment or a link from outside docs.
	mention   = regexp.MustCompile(`(?:^|[^\w/.-]|\./|blob/main/)docs/([\w/-]+\.md)(?:#([\w-]+))?`)
	textFiles = []string{".go", ".ts", ".tsx", ".md", ".yaml", ".json", ".tf", ".cfg", ".conf", ".sh", ".py"}
)

func TestMentionedPagesExist(t *testing.T) {
	t.Parallel()
	current := map[string]*page{}
	for _, p := range sharedProjectSite(t).pages {
		current[p.file] = p
	}
	files, found := os.DirFS(root), 0
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		switch base := path.Base(name); {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (base[0] == '.' || slices.Contains([]string{"node_modules", "dist", "docs", "bin", "results"}, base)):
			return fs.SkipDir
		case !entry.Type().IsRegular() || !slices.Contains(textFiles, path.Ext(name)):
			return nil
		}
		text, err := fs.ReadFile(files, name)
		if err != nil || !strings.Contains(string(text), "docs/") {
			return err
		}
		for _, m := range mention.FindAllStringSubmatch(string(text), -1) {
			found++
			p, anchor := current[m[1]], m[2]
			if p == nil || anchor != "" && !slices.ContainsFunc(p.headings, func(h heading) bool { return h.ID == anchor }) {
				t.Errorf("%s: docs/%s#%s does not exist", name, m[1], anchor)
			}
		}
		return nil
	})
	if err != nil || found < 100 {
		t.Errorf("found %d mentions, %v, want at least 100", found, err)
	}
}
