package idemhttp

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
)

// A sender calls Accepted to learn whether a response confirms its delivery, here "o-1".
func TestAcceptedRequiresTheSameIDAndABooleanTrue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		status int
		body   string
		ok     bool // the expected result
		proof  bool // the body is a valid confirmation or denial, so there is no ErrNoProof
	}{
		{"accepted", 200, `{"id":"o-1","accepted":true}`, true, true},
		{"accepted, with spaces, escapes and other members", 202, ` {"accepted" : true, "id" : "\u006f-1", "more": [{"accepted":false}]} `, true, true},
		{"denied", 200, `{"id":"o-1","accepted":false}`, false, true},
		{"denied in a problem document", 422, `{"type":"…","id":"o-1","accepted":false}`, false, true},
		{"a status alone", 200, ``, false, false},
		{"a page", 200, `<html>OK</html>`, false, false},
		{"OK", 200, `"OK"`, false, false},
		{"true", 200, `true`, false, false},
		{"an empty object", 200, `{}`, false, false},
		{"no ID", 200, `{"accepted":true}`, false, false},
		{"another ID", 200, `{"id":"o-2","accepted":true}`, false, false},
		{"denial of another ID", 200, `{"id":"o-2","accepted":false}`, false, false},
		{"ID in another case", 200, `{"id":"O-1","accepted":true}`, false, false},
		{"a longer ID", 200, `{"id":"o-10","accepted":true}`, false, false},
		{"numeric ID", 200, `{"id":1,"accepted":true}`, false, false},
		{"a list", 200, `[{"id":"o-1","accepted":true}]`, false, false},
		{"nested", 200, `{"data":{"id":"o-1","accepted":true}}`, false, false},
		{"true as a string", 200, `{"id":"o-1","accepted":"true"}`, false, false},
		{"1 for true", 200, `{"id":"o-1","accepted":1}`, false, false},
		{"null", 200, `{"id":"o-1","accepted":null}`, false, false},
		{"no accepted member", 200, `{"id":"o-1"}`, false, false},
		{"capitalized accepted member", 200, `{"id":"o-1","Accepted":true}`, false, false},
		{"capitalized id member", 200, `{"ID":"o-1","accepted":true}`, false, false},
		{"two accepted members", 200, `{"id":"o-1","accepted":false,"accepted":true}`, false, false},
		{"two IDs", 200, `{"id":"o-2","id":"o-1","accepted":true}`, false, false},
		{"trailing document", 200, `{"id":"o-1","accepted":true}{"id":"o-1","accepted":false}`, false, false},
		{"cut off", 200, `{"id":"o-1","accepted":true`, false, false},
		{"a server error", 500, `{"id":"o-1","accepted":true}`, false, false},
		{"a redirect", 302, `{"id":"o-1","accepted":true}`, false, false},
		{"oversized", 200, `{"id":"o-1","accepted":true` + strings.Repeat(" ", confirmationBytesMax) + `}`, false, false},
	} {
		resp := &http.Response{StatusCode: c.status, Body: io.NopCloser(strings.NewReader(c.body))}
		ok, err := Accepted(resp, "o-1")
		if ok != c.ok || errors.Is(err, ErrNoProof) == c.proof {
			t.Errorf("%s: Accepted = %t, %v; want %t with ErrNoProof = %t", c.name, ok, err, c.ok, !c.proof)
		}
	}
	none := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"id":"","accepted":true}`))}
	if ok, err := Accepted(none, ""); ok || err == nil {
		t.Error("a delivery without an ID is accepted")
	}
	broken := &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(io.MultiReader(strings.NewReader(`{"id":"o-1","accepted":true}`), brokenReader{}))}
	if ok, err := Accepted(broken, "o-1"); ok || !errors.Is(err, ErrNoProof) {
		t.Errorf("read error: Accepted = %t, %v; want ErrNoProof", ok, err)
	}
}

type brokenReader struct{}

func (brokenReader) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }
