package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const packaged = root + "/deploy/release/linux"

// TestPackageUnit: what a package's unit starts is a command of ours, the server has
// the time it takes to end, and what a restart cannot mend is not restarted.
func TestPackageUnit(t *testing.T) {
	t.Parallel()
	unit := map[string]string{}
	text, err := os.ReadFile(filepath.Join(packaged, "warifu.service"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(key, "#") {
			unit[key] = value
		}
	}
	start := strings.Fields(unit["ExecStart"])
	if len(start) == 0 || start[0] != "/usr/bin/warifu" {
		t.Fatalf("ExecStart is %q", unit["ExecStart"])
	}
	var words []any
	for _, w := range start[1:] {
		words = append(words, w)
	}
	commandExists(t, "warifu.service", words)
	if !slices.Equal(strings.Fields(unit["RestartPreventExitStatus"]), []string{"2", "6"}) || exitUsage != 2 || exitSchema != 6 {
		t.Errorf("RestartPreventExitStatus is %q", unit["RestartPreventExitStatus"])
	}
	stop, err := time.ParseDuration(unit["TimeoutStopSec"] + "s")
	if err != nil {
		t.Fatal(err)
	}
	c, err := loadConfig(&system{environ: []string{"WARIFU_CONFIG=" + filepath.Join(packaged, "warifu.yaml")}}, newServe(&system{}).Flags(), serveDefault)
	if err != nil {
		t.Fatal(err)
	}
	if least := c.DrainDelay + c.ShutdownTimeout + longPollGrace; stop < least {
		t.Errorf("a server that ends takes up to %v, and is killed after %v", least, stop)
	}
	if c.target.dir != "/var/lib/warifu" || unit["StateDirectory"] != "warifu" {
		t.Errorf("the configuration keeps its store in %q, and the unit may write to %q below /var/lib", c.target.dir, unit["StateDirectory"])
	}
}
