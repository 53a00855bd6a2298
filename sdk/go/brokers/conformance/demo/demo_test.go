package main

import (
	"os"
	"os/exec"
	"regexp"
	"testing"
)

// TestMain lets the test binary act as the demo, which starts itself as a worker.
func TestMain(m *testing.M) {
	if os.Getenv("RUN_AS_DEMO") != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestDemo(t *testing.T) {
	const tools = "../../../../../.tools"
	cmd := exec.CommandContext(t.Context(), os.Args[0], tools+"/bin/warifu", tools+"/brokers/nats/nats-server")
	cmd.Env = append(cmd.Environ(), "RUN_AS_DEMO=1")
	out, err := cmd.CombinedOutput()
	if err != nil || !regexp.MustCompile(`deliveries +[4-9]\d\d\neffects +300\nlost +0\ndoubled +0`).Match(out) {
		t.Errorf("%v\n%s", err, out)
	}
}
