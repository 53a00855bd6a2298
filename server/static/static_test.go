package static

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// The second argument of New is the Cache-Control value: Kept means immutable, and Asked means no-cache.

func request(f *File, method, acceptEncoding string, ifNoneMatch ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/", nil)
	r.Header.Set("Accept-Encoding", acceptEncoding)
	r.Header["If-None-Match"] = ifNoneMatch
	w := httptest.NewRecorder()
	f.ServeHTTP(w, r)
	return w
}

// An explicit gzip entry overrides the * wildcard. Small files are never compressed.
func TestFileIsGzippedOnlyIfTheClientAcceptsGzip(t *testing.T) {
	t.Parallel()
	text := strings.Repeat("const a = 1;", gzipBytesMin)
	f := New("text/javascript", Kept, []byte(text))
	for accept, zipped := range map[string]bool{
		"gzip": true, "br, gzip;q=0.5": true, "*": true, "GZIP": true, "*;q=0, gzip": true, "br, gzip;q=0.1": true,
		"": false, "br": false, "gzip;q=0": false, "gzip; q=0.00": false, "gzip;Q=0": false, "*, gzip;q=0": false, "*;q=0": false, "identity": false, "xgzip": false,
	} {
		w := request(f, http.MethodGet, accept)
		body := w.Body.Bytes()
		h := w.Header()
		if (h.Get("Content-Encoding") == "gzip") != zipped || h.Get("Vary") != "Accept-Encoding" || zipped != (len(body) < len(text)/10) || h.Get("Cache-Control") != Kept {
			t.Errorf("Accept-Encoding %q: %d bytes with headers %v, want gzip = %v, Vary and Cache-Control", accept, len(body), h, zipped)
		}
		if zipped {
			z, err := gzip.NewReader(bytes.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			if body, err = io.ReadAll(z); err != nil {
				t.Fatal(err)
			}
		}
		if string(body) != text || h.Get("Content-Type") != "text/javascript" {
			t.Errorf("Accept-Encoding %q: the body or Content-Type differs from the file's; headers %v", accept, h)
		}
		head := request(f, http.MethodHead, accept)
		if head.Body.Len() != 0 || head.Header().Get("Content-Length") != h.Get("Content-Length") || head.Header().Get("ETag") != h.Get("ETag") {
			t.Errorf("Accept-Encoding %q: HEAD returned %v, want GET's length and ETag and no body", accept, head.Header())
		}
	}
	for _, short := range []string{"", "app", strings.Repeat("a", gzipBytesMin-1)} {
		if w := request(New("text/plain", Asked, []byte(short)), http.MethodGet, "gzip"); w.Header().Get("Content-Encoding") != "" || w.Body.String() != short {
			t.Errorf("a file of %d bytes has headers %v, want it served uncompressed", len(short), w.Header())
		}
	}
}

func TestMatchingETagReturnsNotModified(t *testing.T) {
	t.Parallel()
	f := New("text/plain", Asked, bytes.Repeat([]byte("a"), gzipBytesMin))
	plain, zipped := request(f, http.MethodGet, "").Header().Get("ETag"), request(f, http.MethodGet, "gzip").Header().Get("ETag")
	if plain == zipped || plain == New("text/plain", Asked, []byte("b")).etag {
		t.Fatalf("ETags = %s (plain) and %s (gzip), want one per encoding and content", plain, zipped)
	}
	for _, row := range []struct {
		ifNoneMatch []string
		notModified bool
	}{
		{[]string{plain}, true}, {[]string{"W/" + plain}, true}, {[]string{`"x", W/` + plain}, true}, {[]string{`"x"`, plain}, true}, {[]string{"*"}, true},
		{nil, false}, {[]string{`"x"`}, false}, {[]string{zipped}, false}, {[]string{strings.Trim(plain, `"`)}, false},
	} {
		w := request(f, http.MethodGet, "", row.ifNoneMatch...)
		if (w.Code == http.StatusNotModified) != row.notModified || row.notModified != (w.Body.Len() == 0) || w.Header().Get("ETag") != plain {
			t.Errorf("If-None-Match %q: status %d with %d bytes, want an empty 304 = %v, and the file's ETag", row.ifNoneMatch, w.Code, w.Body.Len(), row.notModified)
		}
	}
	if w := request(f, http.MethodGet, "gzip", zipped); w.Code != http.StatusNotModified || w.Header().Get("Content-Encoding") != "" || w.Header().Get("Vary") == "" {
		t.Errorf("matching gzip ETag: status %d, headers %v; want 304 with Vary and no Content-Encoding", w.Code, w.Header())
	}
}

func TestErrorPageHasNoETagAndIgnoresIfNoneMatch(t *testing.T) {
	t.Parallel()
	f := New("text/plain", Asked, []byte("there is none"))
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.Header.Set("If-None-Match", "*")
	w := httptest.NewRecorder()
	if f.Serve(w, r, http.StatusNotFound); w.Code != http.StatusNotFound || w.Header().Get("ETag") != "" || w.Body.Len() == 0 {
		t.Errorf("status %d, headers %v; want 404 with a body and no ETag", w.Code, w.Header())
	}
}
