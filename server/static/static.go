// Package static serves what does not change while a server runs: compressed for who
// takes it so, and not again to who has it.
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
	// Asked has a browser keep a file, and ask each time whether it is still so.
	Asked = "no-cache"
	// Kept has it keep a file whose name changes with its content.
	Kept = "public, max-age=31536000, immutable"

	// gzipBytesMin is the size from which on a file is compressed, in bytes: below, the answer's
	// headers are most of it.
	gzipBytesMin = 1 << 10
	// tagBytes of a file's hash tell it from others.
	tagBytes = 12
)

// File is ready to be sent. It never changes, and is safe for concurrent use.
type File struct {
	contentType, cacheControl, etag string
	body                            []byte
	zipped                          func() []byte // nil where it is no smaller
}

// New returns a file of that Content-Type; keep is its Cache-Control. It is compressed
// when it is first asked for: most never are, and a server's start is an outage.
func New(contentType, cacheControl string, body []byte) *File {
	sum := sha256.Sum256(body)
	return &File{
		contentType: contentType, cacheControl: cacheControl, etag: base64.RawURLEncoding.EncodeToString(sum[:tagBytes]), body: body,
		zipped: sync.OnceValue(func() []byte { return compress(body) }),
	}
}

// compress returns nil where nothing is gained.
func compress(body []byte) []byte {
	if len(body) < gzipBytesMin {
		return nil
	}
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	_, _ = z.Write(body) // into memory: neither fails
	_ = z.Close()
	if zipped.Len() >= len(body) {
		return nil
	}
	return zipped.Bytes()
}

// ServeHTTP serves the file to GET and HEAD.
func (f *File) ServeHTTP(w http.ResponseWriter, r *http.Request) { f.Serve(w, r, http.StatusOK) }

// Serve answers with another status; only what is OK is told from what somebody has.
func (f *File) Serve(w http.ResponseWriter, r *http.Request, status int) {
	h, body, tag := w.Header(), f.body, `"`+f.etag+`"`
	h.Set("Cache-Control", f.cacheControl)
	if zipped := f.zipped(); zipped != nil {
		h.Set("Vary", "Accept-Encoding")
		if acceptsGzip(r.Header.Get("Accept-Encoding")) {
			h.Set("Content-Encoding", "gzip")
			body, tag = zipped, `"`+f.etag+`-gzip"`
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
		_, _ = w.Write(body) // whoever asked may be gone
	}
}

// matchesETag reports whether a list of tags has one, weak or not (RFC 9110, section 13.1.2).
func matchesETag(list, tag string) bool {
	for candidate := range strings.SplitSeq(list, ",") {
		if candidate = strings.TrimPrefix(strings.TrimSpace(candidate), "W/"); candidate == tag || candidate == "*" {
			return true
		}
	}
	return false
}

// acceptsGzip reports whether an answer may be compressed (RFC 9110, section 12.5.3). Who
// gives it no weight at all does not want it, and its name holds before "*".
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
