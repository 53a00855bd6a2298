package digest

import (
	"errors"
	"testing"
)

// The decoder's own errors may change with Go's version, but these must not.
func TestSyntaxErrorsKeepTheirPlace(t *testing.T) {
	t.Parallel()
	for document, want := range map[string]Error{
		`[1,]`:          {Kind: Syntax, Pointer: "/1", Offset: 3},
		`[1 "\ud800"]`:  {Kind: Syntax, Offset: 3},
		`{"a":1,}`:      {Kind: Syntax, Offset: 7},
		`{"a" 1}`:       {Kind: Syntax, Offset: 5},
		`{"a":nul}`:     {Kind: Syntax, Pointer: "/a", Offset: 5},
		`{"a":1.`:       {Kind: Syntax, Pointer: "/a", Offset: 7},
		`{"a":1,"a":2}`: {Kind: DuplicateKey, Pointer: "/a", Offset: 10},
		`["\ud800`:      {Kind: Surrogate, Pointer: "/0", Offset: 2},
		"[\"\xe2\x82":   {Kind: UTF8, Pointer: "/0", Offset: 2},
	} {
		_, err := Canonical([]byte(document))
		if got, ok := errors.AsType[*Error](err); !ok || *got != want {
			t.Errorf("%q: %v, want %v", document, err, &want)
		}
	}
}
