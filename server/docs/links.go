package docs

import (
	"cmp"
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

// linkResolver turns relative Markdown links into URLs on the site or in the repository.
type linkResolver struct {
	pages      pageSet
	base       string
	hasOpenAPI bool
	addImage   func(file string) error
}

// resolve rewrites a page's links in place and reports the broken ones.
func (l linkResolver) resolve(p *page) error {
	var errs []error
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
			file := path.Join(path.Dir(p.file), string(n.Destination))
			err = l.addImage(file)
			if err != nil {
				err = fmt.Errorf("%s: %w", p.file, err)
			}
			n.Destination = []byte(l.base + file)
		}
		if err != nil {
			errs = append(errs, err)
		}
		return ast.WalkContinue, nil
	})
	return errors.Join(append(errs, err)...)
}

func (l linkResolver) target(p *page, link string) (string, error) {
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
	case file == openAPI && l.hasOpenAPI:
		return l.base + path.Base(openAPI), nil
	case isOut && strings.HasPrefix(outside, "../"):
		return "", fmt.Errorf("%s: %s is outside of the repository", p.file, link)
	case isOut:
		return repository + outside + fragmentOf(u), nil
	}
	page := cmp.Or(l.pages[file], l.pages[path.Join(file, indexPage)])
	if page == nil {
		return "", fmt.Errorf("%s: linked page %s does not exist", p.file, link)
	}
	if u.Fragment != "" && !slices.ContainsFunc(page.headings, func(h heading) bool { return h.ID == u.Fragment }) {
		return "", fmt.Errorf("%s: %s has no heading %q", p.file, page.file, u.Fragment)
	}
	return l.base + page.urlPath() + fragmentOf(u), nil
}

func fragmentOf(u *url.URL) string {
	if u.Fragment == "" {
		return ""
	}
	return "#" + u.EscapedFragment()
}

// headingIDs generates anchors as GitHub does, so that links work both there and on the site.
type headingIDs map[string]int

// Generate implements parser.IDs.
func (i headingIDs) Generate(value []byte, _ ast.NodeKind) []byte {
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
func (i headingIDs) Put(value []byte) { i[string(value)]++ }
