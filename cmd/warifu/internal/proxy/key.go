package proxy

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

func (r *Route) keyHeader() string { return cmp.Or(r.KeyHeader, "Idempotency-Key") }

// keyInBody reports whether any part of the key is in the body.
func (r *Route) keyInBody() bool { return r.KeyPointer != "" || len(r.KeyFields) > 0 }

func isFormField(field string) bool { return !strings.HasPrefix(field, "/") }

// key combines the header, the pointer and the fields, in that order.
func (r *Route) key() idemhttp.Extractor {
	var parts []idemhttp.Extractor
	if r.KeyHeader != "" || !r.keyInBody() {
		parts = append(parts, idemhttp.Header(r.keyHeader()))
	}
	if r.KeyPointer != "" {
		parts = append(parts, idemhttp.JSONPointer(r.KeyPointer))
	}
	for _, field := range r.KeyFields {
		if isFormField(field) {
			parts = append(parts, idemhttp.FormField(field))
		} else {
			parts = append(parts, idemhttp.JSONPointer(field))
		}
	}
	if len(parts) == 1 {
		return parts[0]
	}
	return idemhttp.Composite(parts...)
}

// mayHaveKey decides without reading the body.
func (r *Route) mayHaveKey(request *http.Request) bool {
	if r.KeyHeader != "" || !r.keyInBody() {
		return len(request.Header.Values(r.keyHeader())) > 0
	}
	// Clients often mislabel JSON, so look for a pointer in any body that is not empty or multipart.
	multipart := strings.HasPrefix(request.Header.Get("Content-Type"), "multipart/")
	return request.ContentLength != 0 && (!multipart || slices.ContainsFunc(r.KeyFields, isFormField))
}
