package compat

import (
	"os"
	"path/filepath"
	"testing"
)

// buf applies the breaking-change rules in api/buf.yaml.
func TestProtobufAPIIsCompatibleWithTheRelease(t *testing.T) {
	t.Parallel()
	api := filepath.Join(current.dir, "api")
	buf := filepath.Join(api, "tools/node_modules/.bin/buf")
	if _, err := os.Stat(buf); err != nil {
		t.Fatalf("missing: buf; run `npm ci --ignore-scripts` in api/tools: %v", err)
	}
	run(t, api, nil, buf, "breaking", "--against", filepath.Join(released.dir, "api"))
}
