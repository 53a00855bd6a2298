package check

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// Both tests run the commands in the comments of the packaged warifu.yaml.

func TestDebDeduplicatesOnTheEmbeddedStore(t *testing.T) {
	t.Parallel()
	m := installDeb(t)
	admin := find(t, `(wf_\S+)`, m.sudo(t, "-u warifu warifu keys bootstrap"))
	client := m.startService(t)
	operator := client.withEnv("WARIFU_API_KEY=" + admin)
	operator.run(t, "warifu", "tenants", "create", "shop", "--reason", "test")
	key := operator.run(t, "warifu", "keys", "create", "--tenant", "shop", "--scope", "claim", "--reason", "test")
	checkCommand(t, client.withEnv("WARIFU_API_KEY="+find(t, `(wf_\S+)`, key)), "warifu")
}

func TestDebDeduplicatesOnPostgreSQL(t *testing.T) {
	t.Parallel()
	m := installDeb(t)
	m.instructions = strings.Replace(m.instructions, "'postgres://warifu@db.example.com/warifu?sslmode=verify-full'", "'"+testdb.Database(t)+"'", 1)
	for _, command := range []string{"rm", "warifu init", "chown"} {
		m.sudo(t, command)
	}
	m.dpkgInstall(t) // an upgrade must keep the new configuration
	checkCommand(t, m.startService(t).withEnv("WARIFU_API_KEY_FILE=/etc/warifu/shop.key"), "warifu")
	if files, err := os.ReadDir(filepath.Join(m.root, "var/lib/warifu")); err != nil || len(files) != 1 || files[0].Name() != "journals" {
		t.Errorf("the state directory has %v (error %v), want only the journals and no embedded store", files, err)
	}
}

// machine is a temporary root directory with the deb installed.
type machine struct {
	root         string
	instructions string // the packaged warifu.yaml
}

func installDeb(t *testing.T) *machine {
	t.Helper()
	taggedClone(t)
	m := &machine{root: t.TempDir()}
	for _, dir := range []string{"dev", "etc", "var/lib/dpkg"} {
		must(t, os.MkdirAll(filepath.Join(m.root, dir), 0o755))
	}
	must(t, os.Chmod(m.root, 0o755))
	must(t, os.WriteFile(filepath.Join(m.root, "etc/passwd"), []byte("root:x:0:0::/:/bin/sh\n"), 0o644))
	// dpkg runs the package's script in a chroot, so that needs the programs and their libraries.
	files := []string{"/bin/sh"}
	for _, name := range []string{"systemd-sysusers", "getent", "install", "rm", "chown"} {
		path, err := exec.LookPath(name)
		must(t, err)
		files = append(files, path)
	}
	for _, match := range regexp.MustCompile(`(/\S+) \(0x`).FindAllStringSubmatch(shell{}.run(t, "ldd", files...), -1) {
		files = append(files, match[1])
	}
	shell{}.run(t, "cp", append([]string{"--parents", "--dereference", "--update", "--target-directory", m.root}, files...)...)
	m.dpkgInstall(t)
	m.instructions = readFile(t, m.root, "etc/warifu/warifu.yaml")
	return m
}

func (m *machine) dpkgInstall(t *testing.T) {
	t.Helper()
	shell{}.run(t, "dpkg", "--root", m.root, "--log", filepath.Join(m.root, "dpkg.log"), "--install", artifact(t, "warifu_VERSION_amd64.deb"))
}

// as runs commands as one of the machine's users.
func (m *machine) as(t *testing.T, user string) shell {
	t.Helper()
	ids := find(t, `(?m)^`+user+`:x:(\d+:\d+):`, readFile(t, m.root, "etc/passwd"))
	return shell{prefix: []string{"chroot", "--userspec", ids, m.root}}
}

// sudo runs the command in the instructions that starts with the given words.
func (m *machine) sudo(t *testing.T, start string) string {
	t.Helper()
	user, line := "root", find(t, `sudo (`+start+` .*)`, m.instructions)
	if rest, ok := strings.CutPrefix(line, "-u warifu "); ok {
		user, line = "warifu", rest
	}
	return m.as(t, user).run(t, "/bin/sh", "-c", line)
}

// startService runs the unit's command as the unit's user, on free ports. It returns a shell for clients.
func (m *machine) startService(t *testing.T) shell {
	t.Helper()
	unit := readFile(t, m.root, "usr/lib/systemd/system/warifu.service")
	address := net.JoinHostPort("127.0.0.1", subprocess.MustFreePort(t))
	words := append(strings.Fields(find(t, `\nExecStart=(.*)`, unit)), "--listen", address, "--metrics-listen", "127.0.0.1:0")
	state := "STATE_DIRECTORY=/var/lib/" + find(t, `\nStateDirectory=(.*)`, unit) // as systemd sets it
	server := subprocess.MustStart(t, m.as(t, find(t, `\nUser=(.*)`, unit)).withEnv(state).command(words[0], words[1:]...))
	server.MustAwaitOutput(t, `\bready\b`)
	return m.as(t, "root").withEnv("WARIFU_URL=http://" + address)
}

// find returns the pattern's group in its first match.
func find(t *testing.T, pattern, text string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("nothing matches %s in:\n%s", pattern, text)
	}
	return match[1]
}
