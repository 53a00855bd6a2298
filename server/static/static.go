// Package static serves in-memory files with gzip compression and ETag validation.
package static

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

const (
	// Asked is the Cache-Control value for a file that browsers must revalidate on every use.
	Asked = "no-cache"
	// Kept is the Cache-Control value for a file whose name contains a hash of its content.
	Kept = "public, max-age=31536000, immutable"

	// Below gzipBytesMin, headers dominate the response and compression gains little.
	gzipBytesMin = 1 << 10
	// tagBytes is the length of the hash prefix in an ETag.
	tagBytes = 12
)

// File is an immutable response body with its headers. It is safe for concurrent use.
type File struct {
	contentType, cacheControl, etag string
	body                            []byte
	zipped                          func() []byte // returns nil if compression does not help
}

// New returns a File. Compression waits for the first request that accepts it.
func New(contentType, cacheControl string, body []byte) *File {
	sum := sha256.Sum256(body)
	return &File{
		contentType: contentType, cacheControl: cacheControl, etag: base64.RawURLEncoding.EncodeToString(sum[:tagBytes]), body: body,
		zipped: sync.OnceValue(func() []byte { return compress(body) }),
	}
}

func compress(body []byte) []byte {
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, _ = z.Write(body) // writes to a bytes.Buffer cannot fail
	_ = z.Close()
	if zipped.Len() >= len(body) {
		return nil
	}
	return zipped.Bytes()
}

// ServeHTTP responds to a GET or HEAD request with the file.
func (f *File) ServeHTTP(w http.ResponseWriter, r *http.Request) { f.Serve(w, r, http.StatusOK) }

// Serve responds with the given status. ETag validation applies only to status 200.
func (f *File) Serve(w http.ResponseWriter, r *http.Request, status int) {
	h, body, tag := w.Header(), f.body, `"`+f.etag+`"`
	h.Set("Cache-Control", f.cacheControl)
	if len(body) >= gzipBytesMin {
		h.Set("Vary", "Accept-Encoding")
		if acceptsGzip(r.Header.Get("Accept-Encoding")) && f.zipped() != nil {
			h.Set("Content-Encoding", "gzip")
			body, tag = f.zipped(), `"`+f.etag+`-gzip"`
		}
	}
	if status == http.StatusOK {
		h.Set("ETag", tag)
		if matchesETag(strings.Join(r.Header.Values("If-None-Match"), ","), tag) {
			h.Del("Content-Encoding")
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	h.Set("Content-Type", f.contentType)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body) // fails only if the client has disconnected
	}
}

// matchesETag evaluates If-None-Match with weak comparison (RFC 9110, section 13.1.2).
func matchesETag(list, tag string) bool {
	for candidate := range strings.SplitSeq(list, ",") {
		if candidate = strings.TrimPrefix(strings.TrimSpace(candidate), "W/"); candidate == tag || candidate == "*" {
			return true
		}
	}
	return false
}

// acceptsGzip evaluates Accept-Encoding (RFC 9110, section 12.5.3). q=0 disables a coding, and an
// explicit "gzip" overrides "*".
func acceptsGzip(accept string) (accepted bool) {
	for part := range strings.SplitSeq(strings.ToLower(accept), ",") {
		coding, weight, _ := strings.Cut(part, ";")
		weight = strings.ReplaceAll(weight, " ", "")
		nonZero := !strings.HasPrefix(weight, "q=0") || strings.Trim(weight, "q=0.") != ""
		switch strings.TrimSpace(coding) {
		case "gzip":
			return nonZero
		case "*":
			accepted = nonZero
		}
	}
	return accepted
}
