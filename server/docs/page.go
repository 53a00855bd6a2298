package docs

import (
	"bytes"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"path"
	"strings"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	"github.com/yuin/goldmark/parser"
	"github.com/yuin/goldmark/text"
)

// markdown renders GitHub's dialect, without raw HTML. Table cells use the align attribute because
// the content security policy blocks inline styles.
var markdown = goldmark.New(
	goldmark.WithExtensions(
		extension.NewTable(extension.WithTableCellAlignMethod(extension.TableCellAlignAttribute)),
		extension.Linkify, extension.Strikethrough, extension.Footnote,
	),
	goldmark.WithParserOptions(parser.WithAutoHeadingID()),
)

// pageSet maps file paths to pages.
type pageSet map[string]*page

type page struct {
	file, title string
	source      []byte
	tree        ast.Node
	headings    []heading // the first is the title
	plain       string    // the text without markup, for search
	plainLower  string
}

type heading struct {
	Level      int
	Text, ID   string
	lowerCased string
}

// File exposes the page's file path to templates.
func (p *page) File() string { return p.file }

// urlPath returns the page's URL relative to the site's root. A README.md has its directory's URL.
func (p *page) urlPath() string {
	if path.Base(p.file) == indexPage {
		return strings.TrimSuffix(p.file, indexPage)
	}
	return strings.TrimSuffix(p.file, ".md")
}

func readPages(files fs.FS) (pageSet, error) {
	all, titles := pageSet{}, map[string]string{}
	var errs []error
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || path.Ext(name) != ".md" {
			return err
		}
		source, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		p, err := parse(name, source)
		if err != nil {
			errs = append(errs, err)
			return nil
		}
		if other, taken := titles[p.title]; taken {
			errs = append(errs, fmt.Errorf("%s and %s have the same title %q", other, name, p.title))
		}
		all[name], titles[p.title] = p, name
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the pages: %w", err)
	}
	return all, errors.Join(errs...)
}

func parse(name string, source []byte) (*page, error) {
	p := &page{file: name, source: source}
	p.tree = markdown.Parser().Parse(text.NewReader(source), parser.WithContext(parser.NewContext(parser.WithIDs(headingIDs{}))))
	var words strings.Builder
	var html []ast.Node
	err := ast.Walk(p.tree, func(n ast.Node, entering bool) (ast.WalkStatus, error) {
		if !entering {
			return ast.WalkContinue, nil
		}
		switch n := n.(type) {
		case *ast.HTMLBlock, *ast.RawHTML:
			html = append(html, n)
			return ast.WalkSkipChildren, nil
		case *ast.Heading:
			p.addHeading(n)
		case *ast.Text:
			words.Write(n.Value(source))
			words.WriteByte(' ')
		case *ast.FencedCodeBlock, *ast.CodeBlock:
			words.Write(n.Lines().Value(source))
		}
		return ast.WalkContinue, nil
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if len(p.headings) == 0 || p.headings[0].Level != 1 {
		return nil, fmt.Errorf("%s: the page must start with a title", name)
	}
	p.title = p.headings[0].Text
	p.plain = strings.Join(strings.Fields(words.String()), " ")
	p.plainLower = strings.ToLower(p.plain)
	return p, p.dropComments(html)
}

func (p *page) addHeading(n *ast.Heading) {
	id, _ := n.AttributeString("id")
	anchor, _ := id.([]byte)
	title := plainText(n, p.source)
	p.headings = append(p.headings, heading{Level: n.Level, Text: title, ID: string(anchor), lowerCased: strings.ToLower(title)})
}

// dropComments removes HTML comments, which hold directives for tests. It rejects other HTML, which
// the renderer would silently omit.
func (p *page) dropComments(html []ast.Node) error {
	for _, n := range html {
		var raw []byte
		switch n := n.(type) {
		case *ast.HTMLBlock:
			raw = n.Lines().Value(p.source)
			if n.HasClosure() {
				raw = append(raw, n.ClosureLine.Value(p.source)...)
			}
		case *ast.RawHTML:
			raw = n.Segments.Value(p.source)
		}
		raw = bytes.TrimSpace(raw)
		if !bytes.HasPrefix(raw, []byte("<!--")) || !bytes.HasSuffix(raw, []byte("-->")) {
			return fmt.Errorf("%s: raw HTML is not supported: %.60s", p.file, raw)
		}
		n.Parent().RemoveChild(n.Parent(), n)
	}
	return nil
}

func plainText(n ast.Node, source []byte) string {
	var out strings.Builder
	for child := n.FirstChild(); child != nil; child = child.NextSibling() {
		switch c := child.(type) {
		case *ast.Text:
			out.Write(c.Value(source))
			if c.SoftLineBreak() {
				out.WriteByte(' ')
			}
		case *ast.String:
			out.Write(c.Value)
		default:
			out.WriteString(plainText(c, source))
		}
	}
	return out.String()
}

// render returns the page's HTML, with resolved links and with tables and code blocks that scroll
// by keyboard.
func (p *page) render(to linkResolver) (template.HTML, error) {
	if err := to.resolve(p); err != nil {
		return "", err
	}
	var out bytes.Buffer
	if err := markdown.Renderer().Render(&out, p.source, p.tree); err != nil {
		return "", fmt.Errorf("%s: %w", p.file, err)
	}
	rendered := makeScrollable.Replace(out.String()) // matches only real tags, because < is escaped in text
	return template.HTML(rendered), nil              //nolint:gosec // goldmark omits raw HTML
}

var makeScrollable = strings.NewReplacer(
	"<table>", `<div class="wide" role="region" aria-label="Table" tabindex="0"><table>`, "</table>", "</table></div>",
	"<pre>", `<pre tabindex="0">`,
)
