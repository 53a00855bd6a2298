package idemhttp

import (
	"strings"
	"testing"
	"time"
)

func TestNewReportsAllConfigErrorsTogether(t *testing.T) {
	t.Parallel()
	_, err := New(Config{
		Consumer: "a b", Key: JSONPointer("id"), Methods: []string{"post"}, Fingerprint: JSONContent(nil).withScheme("x"),
		Wait: time.Minute, Lease: time.Millisecond, RequestBytesMax: -1, ResponseBytesMax: 1 << 20, ServerErrors: 9,
		AllowHeaders: []string{"set-cookie"}, DenyHeaders: []string{"a:b"}, ProblemBase: "a b",
	})
	if err == nil {
		t.Fatal("New accepted an invalid configuration")
	}
	for _, want := range []string{
		"Backend", "Consumer", "Principal", "Key", "Methods", "Fingerprint", "Wait", "Lease", "RequestBytesMax",
		"ResponseBytesMax", "ServerErrors", "AllowHeaders: set-cookie", `"a:b"`, "ProblemBase",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not name %s", err, want)
		}
	}
	for _, k := range []Extractor{Header("a b"), JSONPointer("/~2"), Composite(), Composite(Header("")), ExtractFunc(nil)} {
		if k.check() == nil {
			t.Errorf("the invalid extractor %+v was accepted", k)
		}
	}
}

func (f Fingerprint) withScheme(scheme string) Fingerprint { f.Scheme = scheme; return f }
