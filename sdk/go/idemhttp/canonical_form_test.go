package idemhttp

import (
	"context"
	"encoding/hex"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
)

// The form digest is a hash of a request's form fields, which detects a key reused for other content.
// It is stored, so it must not change. The expected values were computed without this package, from
// the definition in sdk/vectors/README.md.
func TestFormDigestIsStable(t *testing.T) {
	t.Parallel()
	const urlencoded, multipart = "application/x-www-form-urlencoded", "Multipart/Form-Data; boundary=x"
	part := func(name string) string {
		return "--x\r\nContent-Disposition: form-data; name=\"" + name + "\"\r\n\r\nv\r\n"
	}
	// An empty want means that the body has no form digest.
	for name, c := range map[string]struct{ contentType, body, want string }{
		"urlencoded":      {urlencoded, "b=x+y&&a", "630e31bf9dd43ddbe34629c283484c293901b0d51f518d9019bc9f5c1a83e50b"},
		"multipart":       {multipart, part("b") + part("a") + "--x--\r\n", "cb34f5f568c5c286d4ebd32a4988c0cb9e48885c4df5236bbae8ac1e9e826e50"},
		"unterminated":    {multipart, part("a"), ""},
		"epilogue":        {multipart, part("a") + "--x--\r\nmore", ""},
		"preamble":        {multipart, "more\r\n" + part("a") + "--x--", ""},
		"too many parts":  {multipart, strings.Repeat(part("a"), formFieldsMax+1) + "--x--", ""},
		"too many fields": {urlencoded, strings.Repeat("a&", formFieldsMax) + "a", ""},
	} {
		backend := &formDigestRecorder{digest: "no claim"}
		m, err := New(Config{Backend: backend, Consumer: "orders-api", Principal: func(*http.Request) (string, error) { return "acme", nil }})
		if err != nil {
			t.Fatal(err)
		}
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/orders?q=1", strings.NewReader(c.body))
		r.Header = http.Header{headerKey: {"k1"}, "Content-Type": {c.contentType}}
		m.Wrap(http.NotFoundHandler()).ServeHTTP(w, r)
		if w.Code != http.StatusConflict || backend.digest != c.want {
			t.Errorf("%s: status %d and digest %q, want 409 and %q", name, w.Code, backend.digest, c.want)
		}
	}
}

// formDigestRecorder records the form digest and then reports the key as in flight, which gives a 409.
type formDigestRecorder struct{ digest string }

func (b *formDigestRecorder) Do(_ context.Context, e warifu.Event, _ warifu.Handler, _ ...warifu.ClaimOption) (warifu.Result, error) {
	b.digest = ""
	for _, d := range e.Digests {
		if d.Scheme == "http-form-sha256/v1" {
			b.digest = hex.EncodeToString(d.Value)
		}
	}
	return warifu.Result{}, warifu.ErrInProgress
}
