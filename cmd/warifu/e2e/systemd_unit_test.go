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

const linuxPackageDir = repoRoot + "/deploy/release/linux"

// The unit starts a valid command, allows enough time to stop, and does not restart after errors
// that a restart cannot fix.
func TestSystemdUnitMatchesThePackagedConfiguration(t *testing.T) {
	t.Parallel()
	unit := map[string]string{}
	text, err := os.ReadFile(filepath.Join(linuxPackageDir, "warifu.service"))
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
		t.Fatalf("ExecStart = %q, want /usr/bin/warifu", unit["ExecStart"])
	}
	var words []any
	for _, w := range start[1:] {
		words = append(words, w)
	}
	checkCommandParses(t, "warifu.service", words)
	if !slices.Equal(strings.Fields(unit["RestartPreventExitStatus"]), []string{"2", "6"}) || exit.Usage != 2 || exit.Schema != 6 {
		t.Errorf("RestartPreventExitStatus = %q, want exit.Usage and exit.Schema", unit["RestartPreventExitStatus"])
	}
	stop, err := time.ParseDuration(unit["TimeoutStopSec"] + "s")
	if err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(&system.System{Environ: []string{"WARIFU_CONFIG=" + filepath.Join(linuxPackageDir, "warifu.yaml")}}, daemon.ServeCommand(&system.System{}).Flags(), config.ServeDefault)
	if err != nil {
		t.Fatal(err)
	}
	if least := c.DrainDelay + c.ShutdownTimeout + daemon.LongPollGrace; stop < least {
		t.Errorf("the server takes up to %v to stop, but is killed after %v", least, stop)
	}
	if c.Target().Dir != "/var/lib/warifu" || unit["StateDirectory"] != "warifu" {
		t.Errorf("store directory = %q, StateDirectory = %q; want /var/lib/warifu and warifu", c.Target().Dir, unit["StateDirectory"])
	}
}
