package idemhttp

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/warifu/warifu/sdk/go/digest"
)

// This file normalizes form bodies, so that a retry matches even if the client encodes the form
// differently. Digests of normalized bodies are stored, and the TypeScript SDK must produce the
// same bytes. The code therefore avoids mime/multipart, whose handling of malformed input is not
// specified. sdk/vectors/README.md defines the format.

// formFieldsMax bounds the memory that a form of tiny fields can take.
const formFieldsMax = 10_000

var (
	boundaryParam = regexp.MustCompile(`;[ \t]*[bB]oundary=(?:"([ !#-~]+)"|([!#-:<-~]+))`)
	nameParam     = regexp.MustCompile(`;[ \t]*name="?([^";\r\n]*)`)
)

// formField is one field of a form. Its content goes into the digest, and its name is the sort key.
type formField struct{ name, content string }

// canonicalForm encodes a request's query and form body in a way that does not depend on the
// multipart boundary or the order of form fields. It returns false if the body is not a well-formed
// form.
func canonicalForm(r *http.Request, body []byte) ([]byte, bool) {
	contentType := r.Header.Get("Content-Type")
	mediaType := mediaTypeOf(contentType)
	var fields []formField
	switch {
	case r.Header.Get("Content-Encoding") != "":
	case mediaType == "application/x-www-form-urlencoded":
		fields = urlencodedFields(string(body))
		sortFields(fields)
	case mediaType == "multipart/form-data":
		fields = multipartFields(contentType, string(body))
		sortFields(fields)
	case strings.HasPrefix(mediaType, "multipart/"):
		fields = multipartFields(contentType, string(body))
	}
	if len(fields) == 0 {
		return nil, false
	}
	parts := []string{r.URL.RawQuery, mediaType}
	for _, f := range fields {
		parts = append(parts, f.content)
	}
	return []byte(digest.Key(parts...)), true
}

// sortFields sorts fields by name, but keeps the order within a list, where it carries meaning.
// Fields form a list if their names are equal, or equal up to "[]". For example, "items[][id]" and
// "items[][count]" are never swapped, because Rails and PHP read such fields by position.
func sortFields(fields []formField) {
	for i := range fields {
		fields[i].name, _, _ = strings.Cut(fields[i].name, "[]")
	}
	slices.SortStableFunc(fields, func(a, b formField) int { return strings.Compare(a.name, b.name) })
}

func urlencodedFields(body string) []formField {
	// Do not reorder a body that the handler may parse differently. It may be JSON or XML, which
	// curl labels as a form by default, or contain ";", which some parsers treat as a separator.
	if strings.ContainsAny(body, `{"<;`) || strings.Count(body, "&") >= formFieldsMax {
		return nil
	}
	var fields []formField
	for pair := range strings.SplitSeq(body, "&") {
		if pair == "" {
			continue
		}
		parts := strings.SplitN(pair, "=", 2)
		for i := range parts {
			var err error
			if parts[i], err = url.QueryUnescape(parts[i]); err != nil {
				return nil
			}
		}
		fields = append(fields, formField{name: parts[0], content: digest.Key(parts...)})
	}
	return fields
}

func multipartFields(contentType, body string) []formField {
	boundary := boundaryParam.FindStringSubmatch(contentType)
	if boundary == nil {
		return nil
	}
	pieces := strings.SplitN("\r\n"+body, "\r\n--"+boundary[1]+boundary[2], formFieldsMax+2)
	if len(pieces) < 3 || strings.Trim(pieces[0], "\r\n") != "" || strings.TrimRight(pieces[len(pieces)-1], "\r\n") != "--" {
		return nil
	}
	var fields []formField
	for _, part := range pieces[1 : len(pieces)-1] {
		if !strings.HasPrefix(part, "\r\n") {
			return nil
		}
		field := formField{content: part}
		head, _, _ := strings.Cut(part, "\r\n\r\n")
		if name := nameParam.FindStringSubmatch(head); name != nil {
			field.name = name[1]
		}
		fields = append(fields, field)
	}
	return fields
}
