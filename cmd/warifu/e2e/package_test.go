//go:build !race

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/daemon"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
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
	if !slices.Equal(strings.Fields(unit["RestartPreventExitStatus"]), []string{"2", "6"}) || exit.Usage != 2 || exit.Schema != 6 {
		t.Errorf("RestartPreventExitStatus is %q", unit["RestartPreventExitStatus"])
	}
	stop, err := time.ParseDuration(unit["TimeoutStopSec"] + "s")
	if err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(&system.System{Environ: []string{"WARIFU_CONFIG=" + filepath.Join(packaged, "warifu.yaml")}}, daemon.ServeCommand(&system.System{}).Flags(), config.ServeDefault)
	if err != nil {
		t.Fatal(err)
	}
	if least := c.DrainDelay + c.ShutdownTimeout + daemon.LongPollGrace; stop < least {
		t.Errorf("a server that ends takes up to %v, and is killed after %v", least, stop)
	}
	if c.Target().Dir != "/var/lib/warifu" || unit["StateDirectory"] != "warifu" {
		t.Errorf("the configuration keeps its store in %q, and the unit may write to %q below /var/lib", c.Target().Dir, unit["StateDirectory"])
	}
}
