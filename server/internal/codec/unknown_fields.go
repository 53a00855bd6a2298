package codec

import (
	"context"
	"net/http"
	"path"
	"strings"
)

// unknownFieldsHeader lists the fields of a JSON request that were ignored.
const unknownFieldsHeader = "Warifu-Unknown-Fields"

type unknownFieldsKey struct{}

// ReportUnknownFields is middleware that adds a response header listing the request fields that the
// JSON codec ignored. It invokes the callback once for each such request. It cannot be an
// interceptor, because codecs see only the HTTP request's context.
func ReportUnknownFields(next http.Handler, count func(method string)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && !strings.Contains(strings.ToLower(r.Header.Get("Content-Type")), "json") {
			next.ServeHTTP(w, r)
			return
		}
		report := func(fields []string) {
			w.Header().Set(unknownFieldsHeader, strings.Join(fields, ", "))
			// The method name is safe as a metric label, because only requests for registered
			// methods are decoded.
			count(path.Base(r.URL.Path))
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), unknownFieldsKey{}, report)))
	})
}

func noteUnknownFields(ctx context.Context, fields []string) {
	if report, ok := ctx.Value(unknownFieldsKey{}).(func([]string)); ok {
		report(fields)
	}
}
