package server

import (
	"context"
	"net/http"
	"path"
	"strings"
)

// unknownFieldsHeader lists the fields of a JSON request that were ignored.
const unknownFieldsHeader = "Warifu-Unknown-Fields"

type unknownFieldsKey struct{}

// reportingUnknownFields lets the JSON codec reach the response. Codecs get the
// HTTP request's context, so an interceptor cannot do this.
func (s *Server) reportingUnknownFields(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && !strings.Contains(strings.ToLower(r.Header.Get("Content-Type")), "json") {
			next.ServeHTTP(w, r)
			return
		}
		report := func(fields []string) {
			w.Header().Set(unknownFieldsHeader, strings.Join(fields, ", "))
			// The label is bounded: only requests for registered methods are decoded.
			s.metrics.unknownFields.WithLabelValues(path.Base(r.URL.Path)).Inc()
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), unknownFieldsKey{}, report)))
	})
}

func reportUnknownFields(ctx context.Context, fields []string) {
	if report, ok := ctx.Value(unknownFieldsKey{}).(func([]string)); ok {
		report(fields)
	}
}
