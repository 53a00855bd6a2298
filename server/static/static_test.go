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

func get(f *File, method, accept string, has ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/", nil)
	r.Header.Set("Accept-Encoding", accept)
	r.Header["If-None-Match"] = has
	w := httptest.NewRecorder()
	f.ServeHTTP(w, r)
	return w
}

// TestCompressed: who takes it has a file compressed, and what browsers say of gzip holds
// before what they say of all codings.
func TestCompressed(t *testing.T) {
	t.Parallel()
	text := strings.Repeat("const a = 1;", gzipBytesMin)
	f := New("text/javascript", Kept, []byte(text))
	for accept, zipped := range map[string]bool{
		"gzip": true, "br, gzip;q=0.5": true, "*": true, "GZIP": true, "*;q=0, gzip": true, "br, gzip;q=0.1": true,
		"": false, "br": false, "gzip;q=0": false, "gzip; q=0.00": false, "gzip;Q=0": false, "*, gzip;q=0": false, "*;q=0": false, "identity": false, "xgzip": false,
	} {
		w := get(f, http.MethodGet, accept)
		body := w.Body.Bytes()
		h := w.Header()
		if (h.Get("Content-Encoding") == "gzip") != zipped || h.Get("Vary") != "Accept-Encoding" || zipped != (len(body) < len(text)/10) || h.Get("Cache-Control") != Kept {
			t.Errorf("%q: %d bytes, %v", accept, len(body), h)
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
			t.Errorf("%q: another file, %v", accept, h)
		}
		head := get(f, http.MethodHead, accept)
		if head.Body.Len() != 0 || head.Header().Get("Content-Length") != h.Get("Content-Length") || head.Header().Get("ETag") != h.Get("ETag") {
			t.Errorf("%q: its head is %v", accept, head.Header())
		}
	}
	for _, short := range []string{"", "app", strings.Repeat("a", gzipBytesMin-1)} {
		if w := get(New("text/plain", Asked, []byte(short)), http.MethodGet, "gzip"); w.Header().Get("Content-Encoding") != "" || w.Body.String() != short {
			t.Errorf("%d bytes: %v", len(short), w.Header())
		}
	}
}

// TestNotModified: who has it is not sent it again, and who has another is.
func TestNotModified(t *testing.T) {
	t.Parallel()
	f := New("text/plain", Asked, bytes.Repeat([]byte("a"), gzipBytesMin))
	plain, zipped := get(f, http.MethodGet, "").Header().Get("ETag"), get(f, http.MethodGet, "gzip").Header().Get("ETag")
	if plain == zipped || plain == New("text/plain", Asked, []byte("b")).etag {
		t.Fatal(plain, zipped)
	}
	for _, row := range []struct {
		has  []string
		same bool
	}{
		{[]string{plain}, true}, {[]string{"W/" + plain}, true}, {[]string{`"x", W/` + plain}, true}, {[]string{`"x"`, plain}, true}, {[]string{"*"}, true},
		{nil, false}, {[]string{`"x"`}, false}, {[]string{zipped}, false}, {[]string{strings.Trim(plain, `"`)}, false},
	} {
		w := get(f, http.MethodGet, "", row.has...)
		if (w.Code == http.StatusNotModified) != row.same || row.same != (w.Body.Len() == 0) || w.Header().Get("ETag") != plain {
			t.Errorf("%q: %d, %d bytes", row.has, w.Code, w.Body.Len())
		}
	}
	if w := get(f, http.MethodGet, "gzip", zipped); w.Code != http.StatusNotModified || w.Header().Get("Content-Encoding") != "" || w.Header().Get("Vary") == "" {
		t.Errorf("%d %v", w.Code, w.Header())
	}
}

// TestOtherStatus: what is not there is not kept by its tag.
func TestOtherStatus(t *testing.T) {
	t.Parallel()
	f := New("text/plain", Asked, []byte("there is none"))
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	r.Header.Set("If-None-Match", "*")
	w := httptest.NewRecorder()
	if f.Serve(w, r, http.StatusNotFound); w.Code != http.StatusNotFound || w.Header().Get("ETag") != "" || w.Body.Len() == 0 {
		t.Errorf("%d %v", w.Code, w.Header())
	}
}
