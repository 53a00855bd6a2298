package config

import (
	"reflect"
	"testing"

	"github.com/warifu/warifu/server/console"
)

// The setting is a comma-separated list of GROUP=KEY_ID. A group name may contain "=" and an
// escaped comma, as LDAP names do. A nil expectation means that the text is invalid.
func TestGroupKeysAllowSeparatorsInGroupNames(t *testing.T) {
	t.Parallel()
	if got, err := parseGroupKeys(""); got != nil || err != nil {
		t.Errorf("empty setting: grants = %v, error %v; want neither", got, err)
	}
	for text, want := range map[string][]console.Grant{
		"a=k":                    {{Group: "a", KeyID: "k"}},
		"a=k, b = l":             {{Group: "a", KeyID: "k"}, {Group: "b", KeyID: "l"}},
		`CN=x\,OU=y\,DC=z=k,b=l`: {{Group: "CN=x,OU=y,DC=z", KeyID: "k"}, {Group: "b", KeyID: "l"}},
		`a\b=k`:                  {{Group: `a\b`, KeyID: "k"}},
		"a":                      nil,
		"a=":                     nil,
		"=k":                     nil,
		"a=k,":                   nil,
		`a=k\,b=l`:               {{Group: `a=k,b`, KeyID: "l"}},
	} {
		got, err := parseGroupKeys(text)
		if (err == nil) != (want != nil) || err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("parseGroupKeys(%q) = %v, %v; want %v (an error if empty)", text, got, err, want)
		}
	}
}
