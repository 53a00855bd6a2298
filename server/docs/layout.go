package docs

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
)

const styleFile = "style.css"

var (
	//go:embed layout.html
	layoutText string
	//go:embed style.css
	style []byte
	//go:embed icon.svg
	icon []byte
)

// layout renders the header, navigation and footer around a page.
type layout struct {
	template *template.Template
	base     string
	version  string
	contents *navigation
}

// view is the template data for one page.
type view struct {
	Title          string
	Body           template.HTML
	Page           *page // nil for the search and not-found pages
	Headings       []heading
	Previous, Next *page
	Missing        bool
	Search         *searchResults // nil except on the search page
}

// entryList is the template data for a navigation list. Page is the current page.
type entryList struct {
	Page    *page
	Entries []entry
}

func newLayout(base, version string, nav *navigation) (*layout, error) {
	t, err := template.New("layout").Funcs(template.FuncMap{
		"url":    func(p *page) string { return base + p.urlPath() },
		"title":  func(p *page) string { return p.title },
		"listOf": func(p *page, entries []entry) entryList { return entryList{p, entries} },
		"holds":  func(e entry, p *page) bool { return p != nil && e.contains(p) },
	}).Parse(layoutText)
	if err != nil {
		return nil, fmt.Errorf("parse layout: %w", err)
	}
	return &layout{template: t, base: base, version: version, contents: nav}, nil
}

func (l *layout) execute(data view) ([]byte, error) {
	var out bytes.Buffer
	err := l.template.Execute(&out, struct {
		view

		Base, Version, Style string
		Contents             *navigation
	}{data, l.base, l.version, l.base + styleFile, l.contents})
	if err != nil {
		return nil, fmt.Errorf("render layout: %w", err)
	}
	return out.Bytes(), nil
}
