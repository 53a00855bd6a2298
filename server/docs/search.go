package docs

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"unicode"
)

const (
	searchPage  = "search"
	queryMax    = 100 // characters; longer queries are truncated
	wordsMax    = 6
	resultsMax  = 20
	excerptSize = 160 // approximate, in bytes

	// A query word scores headingScore for each heading that contains it, and titleScore more if
	// that heading is the title. Each occurrence in the page's text adds 1, up to bodyMax.
	titleScore, headingScore, bodyMax = 40, 12, 5
)

type searchResults struct {
	Query, Summary string
	Found          []searchResult
}

type searchResult struct {
	Page        *page
	Heading, ID string // the best matching section; empty for the top of the page
	Excerpt     []span
	score       int
}

// span is part of an excerpt. Hit marks a match.
type span struct {
	Text string
	Hit  bool
}

func (s *Site) search(w http.ResponseWriter, r *http.Request) {
	query := []rune(strings.TrimSpace(strings.ToValidUTF8(r.URL.Query().Get("q"), "")))
	results := searchResults{Query: string(query[:min(len(query), queryMax)])}
	results.Found = s.find(results.Query)
	switch n := len(results.Found); n {
	case 0:
		results.Summary = "No page contains all of these words."
	case 1:
		results.Summary = "1 page found."
	case resultsMax:
		results.Summary = fmt.Sprintf("Showing the first %d pages.", n)
	default:
		results.Summary = fmt.Sprintf("%d pages found.", n)
	}
	s.serveView(w, r, http.StatusOK, view{Title: "Search", Search: &results})
}

// find returns the pages that have all words, the best first.
func (s *Site) find(query string) (all []searchResult) {
	words := strings.FieldsFunc(strings.ToLower(query), func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune("`\"',;()", r)
	})
	words = words[:min(len(words), wordsMax)]
	if len(words) == 0 {
		return nil
	}
	for _, p := range s.pages {
		if result, has := p.find(words); has {
			all = append(all, result)
		}
	}
	slices.SortStableFunc(all, func(a, b searchResult) int { return cmp.Compare(b.score, a.score) })
	return all[:min(len(all), resultsMax)]
}

func (p *page) find(words []string) (searchResult, bool) {
	result, best := searchResult{Page: p}, 0
	inHeadings := make([]int, len(p.headings))
	for _, word := range words {
		score := min(strings.Count(p.plainLower, word), bodyMax)
		for i, h := range p.headings {
			if strings.Contains(h.lowerCased, word) {
				inHeadings[i]++
				score += headingScore
				if i == 0 {
					score += titleScore
				}
			}
		}
		if score == 0 {
			return searchResult{}, false
		}
		result.score += score
	}
	for i, n := range inHeadings {
		if n > best {
			best = n
			if i > 0 {
				result.Heading, result.ID = p.headings[i].Text, p.headings[i].ID
			}
		}
	}
	result.Excerpt = p.excerpt(words)
	return result, true
}

// excerpt returns the text around the first matching word.
func (p *page) excerpt(words []string) []span {
	from := 0
	if len(p.plainLower) == len(p.plain) { // offsets are only valid if lowercasing kept the length
		for _, word := range words {
			if at := strings.Index(p.plainLower, word); at >= 0 {
				from = max(at-excerptSize/3, 0)
				break
			}
		}
	}
	text := cutWords(p.plain, from)
	lower := strings.ToLower(text)
	if len(lower) != len(text) {
		return []span{{Text: text}}
	}
	var spans []span
	for at := 0; at < len(text); {
		next, size := len(text), 0
		for _, word := range words {
			if i := strings.Index(lower[at:], word); i >= 0 && at+i < next {
				next, size = at+i, len(word)
			}
		}
		spans = append(spans, span{Text: text[at:next]})
		if size > 0 {
			spans = append(spans, span{Text: text[next : next+size], Hit: true})
		}
		at = next + size
	}
	return spans
}

// cutWords returns about excerptSize bytes of text, cut at word boundaries.
func cutWords(text string, from int) string {
	to, before, after := min(from+excerptSize, len(text)), "", ""
	if i := strings.IndexByte(text[from:to], ' '); from > 0 && i >= 0 {
		from, before = from+i+1, "… "
	}
	if i := strings.LastIndexByte(text[from:to], ' '); to < len(text) && i >= 0 {
		to, after = from+i, " …"
	}
	return before + strings.ToValidUTF8(text[from:to], "") + after
}
