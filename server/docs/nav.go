package docs

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/yuin/goldmark/ast"
)

// navigation is the site's menu: the links in docs/README.md, grouped by heading.
type navigation struct {
	index    *page
	Sections []section
}

// section is a heading of README.md with its pages.
type section struct {
	Title   string
	Entries []entry
}

// entry is a navigation item. For a README.md, Below holds the other pages of its directory.
type entry struct {
	Page  *page
	Below []entry
}

// buildNavigation places each page under the first README.md that links to it.
func (ps pageSet) buildNavigation() (*navigation, error) {
	index := ps[indexPage]
	if index == nil {
		return nil, errors.New("README.md, which lists the pages, is missing")
	}
	nav, placed := &navigation{index: index}, map[*page]bool{index: true}
	for n := index.tree.FirstChild(); n != nil; n = n.NextSibling() {
		if h, ok := n.(*ast.Heading); ok && h.Level > 1 {
			nav.Sections = append(nav.Sections, section{Title: plainText(h, index.source)})
			continue
		}
		if last := len(nav.Sections) - 1; last >= 0 {
			nav.Sections[last].Entries = append(nav.Sections[last].Entries, ps.entries(index, n, placed)...)
		}
	}
	nav.Sections = slices.DeleteFunc(nav.Sections, func(s section) bool { return len(s.Entries) == 0 })
	var errs []error
	for _, p := range ps {
		if !placed[p] {
			errs = append(errs, fmt.Errorf("no README.md lists %s", p.file))
		}
	}
	slices.SortFunc(errs, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return nav, errors.Join(errs...)
}

// entries returns an entry for each page that one Markdown node of a README.md links to. It skips
// pages that are already in the menu.
func (ps pageSet) entries(from *page, part ast.Node, placed map[*page]bool) (all []entry) {
	dir := path.Dir(from.file)
	_ = ast.Walk(part, func(n ast.Node, entering bool) (ast.WalkStatus, error) { // the walker never fails
		link, ok := n.(*ast.Link)
		if !ok || !entering {
			return ast.WalkContinue, nil
		}
		p := ps.linked(dir, string(link.Destination))
		if p == nil || placed[p] || (from.file != indexPage && !strings.HasPrefix(p.file, dir+"/")) {
			return ast.WalkContinue, nil
		}
		placed[p] = true
		one := entry{Page: p}
		if path.Base(p.file) == indexPage {
			one.Below = ps.entries(p, p.tree, placed)
		}
		all = append(all, one)
		return ast.WalkContinue, nil
	})
	return all
}

func (ps pageSet) linked(dir, link string) *page {
	u, err := url.Parse(link)
	if err != nil || u.Scheme != "" || u.Path == "" { // linkResolver reports invalid links
		return nil
	}
	file := path.Join(dir, u.Path)
	return cmp.Or(ps[file], ps[path.Join(file, indexPage)])
}

// pages returns all pages in navigation order.
func (n *navigation) pages() []*page {
	all := []*page{n.index}
	for _, s := range n.Sections {
		for _, e := range s.Entries {
			all = e.append(all)
		}
	}
	return all
}

func (e entry) append(all []*page) []*page {
	all = append(all, e.Page)
	for _, below := range e.Below {
		all = below.append(all)
	}
	return all
}

func (e entry) contains(p *page) bool {
	return e.Page == p || slices.ContainsFunc(e.Below, func(b entry) bool { return b.contains(p) })
}
