package version

import "testing"

// The module version comes from the Go build information. Any other build gets a +dev suffix.
func TestOnlyTheTaggedModuleIsARelease(t *testing.T) {
	t.Parallel()
	const release = "v" + Number
	for module, suffix := range map[string]string{
		release:                              "",
		release + "+dirty":                   "+dev.dirty",
		"":                                   "+dev",
		"(devel)":                            "+dev",
		"v0.0.1":                             "+dev",
		"v0.0.0-20270103003034-38482f11427f": "+dev.38482f11427f",
		"v0.1.1-0.20270103003034-38482f11427f+dirty": "+dev.38482f11427f.dirty",
	} {
		if got := fromModule(module); got != release+suffix {
			t.Errorf("module version %q gives %q, want %q", module, got, release+suffix)
		}
	}
}
