package compat

import (
	"path/filepath"
	"strings"
	"testing"
)

// An adapter is a separate Go module for one broker or framework. The guide shows the steps for Kafka.
func TestGuideInstallStepsWorkForEveryAdapter(t *testing.T) {
	t.Parallel()
	_, steps, _ := strings.Cut(readFile(t, filepath.Join(current.dir, "docs/build/go.md")), "<!-- install -->\n```sh\n")
	steps, _, _ = strings.Cut(steps, "```")
	// A missing replace directive fails at once, without a request to the code host.
	env := []string{"warifu=" + current.dir, "GOPRIVATE=" + module, "GONOPROXY=" + module, "GOVCS=*:off"}
	for _, adapter := range current.adapters(t) {
		dir := t.TempDir()
		writeFile(t, filepath.Join(dir, "app.go"), `package app; import _ "`+module+"/"+adapter+`"`)
		run(t, dir, env, "go", "mod", "init", "example.com/app")
		run(t, dir, env, "sh", "-ec", strings.ReplaceAll(steps, "sdk/go/brokers/kafka", adapter))
		run(t, dir, env, "go", "build")
	}
}
