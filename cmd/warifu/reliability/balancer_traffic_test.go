package reliability_test

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// testdata/traffic is a client that handles events continuously, and prints a line for each outcome.
// The load balancer and upgrade tests run it with the Go and the TypeScript SDK.

// currentSDKs are the keys of trafficCommands for this checkout.
var currentSDKs = []string{"Go", "TypeScript"}

// trafficCommands returns the command that runs testdata/traffic with each SDK. A soak run adds
// the SDKs of the latest release.
func trafficCommands(t *testing.T) map[string][]string {
	t.Helper()
	skipBalancersIfShort(t)
	root, err := filepath.Abs(repositoryRoot)
	noError(t, err)
	node := func(root string) []string {
		dist := filepath.Join(root, "sdk/typescript/dist")
		if _, err := os.Stat(dist); err != nil {
			t.Fatalf("%v; run `make ts-build`", err)
		}
		return []string{"node", "testdata/traffic/main.mjs", dist}
	}
	commands := map[string][]string{"Go": {buildTestdata(t, "traffic", currentVersion)}, "TypeScript": node(root)}
	if os.Getenv(soakEnv) == "" {
		return commands
	}
	release := mustBuild(t, latestRelease)
	old := release.dir
	releasedTypeScript.Do(func() {
		const modules = "sdk/typescript/node_modules"
		if err := os.Symlink(filepath.Join(root, modules), filepath.Join(old, modules)); !errors.Is(err, fs.ErrExist) {
			noError(t, err)
		}
		if out, err := exec.Command("npm", "--prefix", filepath.Join(old, "sdk/typescript"), "run", "build").CombinedOutput(); err != nil {
			t.Fatalf("build the released TypeScript SDK: %v\n%s", err, out)
		}
	})
	commands["Go-released"], commands["TypeScript-released"] = []string{buildTestdata(t, "traffic", release)}, node(old)
	return commands
}

// releasedTypeScript is built once, because a build first deletes the files that other tests import.
var releasedTypeScript sync.Once

// sdkTraffic counts the events of a running testdata/traffic.
type sdkTraffic struct {
	t                               *testing.T
	done, stalled, failed, warnings atomic.Int64
	stop                            func() // waits for the events in flight
}

func startTraffic(t *testing.T, command []string, url, key, transport string, env ...string) *sdkTraffic {
	t.Helper()
	cmd := subprocess.Command(command[0], slices.Concat(command[1:], []string{url, key, transport})...)
	out, stdout := io.Pipe()
	cmd.Env, cmd.Stdout = append(cmd.Env, env...), stdout
	in, err := cmd.StdinPipe()
	noError(t, err)
	p, traffic := subprocess.MustStart(t, cmd), &sdkTraffic{t: t}
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			switch {
			case lines.Text() == "ok":
				traffic.done.Add(1)
			case lines.Text() == "stalled":
				traffic.stalled.Add(1)
			case strings.HasPrefix(lines.Text(), "warning "):
				traffic.warnings.Add(1)
				t.Log(lines.Text())
			case traffic.failed.Add(1) <= 5:
				t.Log(lines.Text())
			}
		}
	})
	traffic.stop = sync.OnceFunc(func() {
		noError(t, in.Close())
		code := p.MustAwaitExit(t)
		noError(t, stdout.Close())
		if reading.Wait(); code != 0 {
			t.Errorf("%s exits with code %d", command[0], code)
		}
	})
	t.Cleanup(traffic.stop)
	return traffic
}

// finish stops the traffic, and checks that no event failed or ran twice.
func (s *sdkTraffic) finish() {
	s.t.Helper()
	if s.stop(); s.failed.Load() > 0 {
		s.t.Errorf("%d events failed or ran twice", s.failed.Load())
	}
}

// await waits for n more events to succeed.
func (s *sdkTraffic) await(n int64) {
	s.t.Helper()
	n += s.done.Load()
	poll.Eventually(s.t, "events succeed", func() bool { return s.done.Load() >= n })
}
