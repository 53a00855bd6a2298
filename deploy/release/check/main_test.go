package check

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/shared/version"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const tag = "v" + version.Number

func TestMain(m *testing.M) { os.Exit(testdb.Run(m)) }

// taggedClone returns the repository in which check.sh built the release.
func taggedClone(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("WARIFU_RELEASE_CLONE")
	if dir == "" {
		t.Skip("deploy tier: make release-check")
	}
	return dir
}

// artifact returns the path of a released file. VERSION in name stands for the version.
func artifact(t *testing.T, name string) string {
	t.Helper()
	return filepath.Join(taggedClone(t), "bin/release", strings.Replace(name, "VERSION", version.Number, 1))
}

// unpackArchive returns a new directory with the archive's files.
func unpackArchive(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	shell{dir: dir}.run(t, "tar", "--strip-components=1", "-xzf", artifact(t, "warifu_VERSION_linux_amd64.tar.gz"))
	return dir
}

// startServer runs `warifu dev` from the directory bin.
func startServer(t *testing.T, bin string) *subprocess.Dev {
	t.Helper()
	return subprocess.MustStartDev(t, subprocess.DevCommand(filepath.Join(bin, "warifu"), t.TempDir()))
}

// startRedis returns the server's address, and a function that runs a command on it.
func startRedis(t *testing.T) (address string, cli func(args ...string) string) {
	t.Helper()
	port := subprocess.MustFreePort(t)
	address = net.JoinHostPort("127.0.0.1", port)
	server := subprocess.Command("redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "", "--appendonly", "yes", "--appendfsync", "always", "--dir", t.TempDir())
	subprocess.MustStart(t, server).MustAwaitTCP(t, address)
	return address, func(args ...string) string {
		return shell{}.run(t, "redis-cli", append([]string{"-e", "-p", port}, args...)...)
	}
}

// checkCommand checks the version of the warifu binary, and delivers one event to it twice.
func checkCommand(t *testing.T, sh shell, warifu string) {
	t.Helper()
	if got := strings.Fields(sh.run(t, warifu, "version"))[1]; got != tag {
		t.Errorf("warifu reports the version %s, want %s", got, tag)
	}
	// Both handlers are commands of warifu, because a chroot has few others.
	first := sh.run(t, warifu, "once", "--consumer", "orders", "--event-id", "1", "--", warifu, "version")
	second := sh.run(t, warifu, "once", "--consumer", "orders", "--event-id", "1", "--", warifu, "exit-codes")
	if !strings.Contains(first, tag) || second != first {
		t.Errorf("the first delivery printed %q and the second %q, want the version twice", first, second)
	}
}

// shell describes where and how commands run.
type shell struct {
	dir    string
	env    []string
	prefix []string // a command that runs the others, such as chroot
}

func (s shell) command(name string, args ...string) *exec.Cmd {
	words := slices.Concat(s.prefix, []string{name}, args)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir, cmd.Env = s.dir, subprocess.Environ(s.env...)
	return cmd
}

// run returns the trimmed standard output of a command that must succeed.
func (s shell) run(t *testing.T, name string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd := s.command(name, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// wantFailure checks that a command fails with a message that contains want.
func (s shell) wantFailure(t *testing.T, want, name string, args ...string) {
	t.Helper()
	cmd := s.command(name, args...)
	if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), want) {
		t.Errorf("%s: got error %v, want a failure with %q:\n%s", cmd, err, want, out)
	}
}

func (s shell) withEnv(env ...string) shell {
	s.env = slices.Concat(s.env, env)
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(text)
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
}
