package idemhttp

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/warifu/warifu/sdk/go/internal/jsonptr"
)

// FormField reads the key from a field of a URL-encoded or multipart form body. The field must
// occur once, and hold 1-255 bytes of UTF-8 without control characters. The query is not read.
func FormField(name string) Extractor {
	e := Extractor{needsBody: true}
	if name == "" {
		e.err = errors.New("a form field needs a name")
	}
	e.extract = func(r *http.Request, body []byte) (string, error) {
		values := formValues(r.Header.Get("Content-Type"), body, name)
		if len(values) == 0 {
			return "", fmt.Errorf("%w: the body has no %s", ErrNoKey, name)
		}
		key, err := keyOf(values[0])
		if err != nil || len(values) > 1 {
			return "", fmt.Errorf("%w: the form must have one %s of 1-%d bytes without control characters", ErrInvalidKey, name, keyBytesMax)
		}
		return key, nil
	}
	return e
}

// formValues returns a field's values, with "" for one that cannot be read. Senders do not sign the
// content type, so any body that is not multipart, JSON or XML counts as URL-encoded.
func formValues(contentType string, body []byte, name string) (values []string) {
	if isDocument(body) {
		return nil
	}
	if mediaTypeOf(contentType) == "multipart/form-data" {
		return multipartValues(contentType, string(body), name)
	}
	for pair := range strings.SplitSeq(string(body), "&") {
		escapedName, escapedValue, _ := strings.Cut(pair, "=")
		if field, _ := url.QueryUnescape(escapedName); field == name {
			value, _ := url.QueryUnescape(escapedValue)
			values = append(values, value)
		}
	}
	return values
}

func multipartValues(contentType, body, name string) (values []string) {
	fields := multipartFields(contentType, body)
	if len(fields) == 0 {
		return []string{""} // the malformed body may have the field
	}
	for _, field := range fields {
		if field.name == name {
			_, value, _ := strings.Cut(field.content, "\r\n\r\n")
			values = append(values, value)
		}
	}
	return values
}

// isDocument reports whether a body starts as JSON or XML does. curl labels those as forms by default.
func isDocument(body []byte) bool {
	body = bytes.TrimLeft(jsonptr.TrimBOM(body), " \t\r\n")
	return len(body) > 0 && strings.IndexByte("{[<", body[0]) >= 0
}

// lacksID reports whether an Extractor's error means that a delivery has no ID. A sender may post
// forms and JSON to one URL, so a JSON pointer finds nothing in a form or an empty body.
func lacksID(r *http.Request, body []byte, err error) bool {
	if !errors.Is(err, jsonptr.ErrNotJSON) {
		return errors.Is(err, ErrNoKey)
	}
	mediaType := mediaTypeOf(r.Header.Get("Content-Type"))
	isForm := mediaType == "application/x-www-form-urlencoded" || mediaType == "multipart/form-data"
	return len(body) == 0 || isForm && !isDocument(body)
}

func mediaTypeOf(contentType string) string {
	mediaType, _, _ := strings.Cut(contentType, ";")
	return strings.ToLower(strings.TrimSpace(mediaType))
}
