package docs

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/yuin/goldmark/ast"
)

// links leads what pages link to, as it is in the repository, to where it is on the
// site, or else in the repository.
type links struct {
	book      book
	base      string
	described bool // there is a description of the API
}

// resolve changes all links of a page, and reports those that lead nowhere.
func (l links) resolve(p *page) error {
	var faults []error
	err := ast.Walk(p.tree, func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if !entering {
			return ast.WalkContinue, nil
		}
		var err error
		switch n := n.(type) {
		case *ast.Link:
			var to string
			to, err = l.target(p, string(n.Destination))
			n.Destination = []byte(to)
		case *ast.Image:
			err = fmt.Errorf("%s: images are not supported: %s", p.file, n.Destination)
		}
		if err != nil {
			faults = append(faults, err)
		}
		return ast.WalkContinue, nil
	})
	return errors.Join(append(faults, err)...)
}

func (l links) target(p *page, link string) (string, error) {
	u, err := url.Parse(link)
	if err != nil {
		return "", fmt.Errorf("%s: the link %q: %w", p.file, link, err)
	}
	if u.Scheme != "" {
		return link, nil
	}
	file := p.file
	if u.Path != "" {
		file = path.Join(path.Dir(p.file), u.Path)
	}
	switch outside, isOut := strings.CutPrefix(file, "../"); {
	case file == openAPI && l.described:
		return l.base + path.Base(openAPI), nil
	case isOut && strings.HasPrefix(outside, "../"):
		return "", fmt.Errorf("%s: %s is outside of the repository", p.file, link)
	case isOut:
		return repository + outside + fragmentOf(u), nil
	}
	page := l.book[file]
	if page == nil {
		page = l.book[path.Join(file, indexPage)]
	}
	if page == nil {
		return "", fmt.Errorf("%s: linked page %s does not exist", p.file, link)
	}
	if u.Fragment != "" && !slices.ContainsFunc(page.headings, func(h heading) bool { return h.ID == u.Fragment }) {
		return "", fmt.Errorf("%s: %s has no heading %q", p.file, page.file, u.Fragment)
	}
	return l.base + page.address() + fragmentOf(u), nil
}

func fragmentOf(u *url.URL) string {
	if u.Fragment == "" {
		return ""
	}
	return "#" + u.EscapedFragment()
}

// ids names headings as GitHub does, so that a link to one works in both places.
type ids map[string]int

func newIDs() ids { return ids{} }

// Generate implements parser.IDs.
func (i ids) Generate(value []byte, _ ast.NodeKind) []byte {
	id := strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsNumber(r):
			return unicode.ToLower(r)
		}
		return -1
	}, strings.TrimSpace(string(value)))
	seen := i[id]
	i[id]++
	if seen > 0 {
		id += "-" + strconv.Itoa(seen)
	}
	return []byte(id)
}

// Put implements parser.IDs.
func (i ids) Put(value []byte) { i[string(value)]++ }
