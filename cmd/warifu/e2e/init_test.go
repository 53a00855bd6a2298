package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// `warifu init` prepares a store (--data), and writes its keys and configuration to a directory (--dir).
// Repeating it succeeds, other arguments are rejected, and neither changes those files.
func TestInitIsSafeToRepeat(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	run := func(data, dir string, more ...string) int {
		return f.warifu(append([]string{"init", "--data", f.path(data), "--dir", f.path(dir)}, more...)...).Code
	}
	first := f.warifu("init", "--data", f.path("data"), "--dir", f.path("etc"), "--tenant", "shop")
	first.Want(t, exit.OK, "warifu serve --config", "")
	files := map[string]string{}
	for _, name := range []string{"etc/admin.key", "etc/shop.key", "etc/page-token.key", "etc/warifu.yaml"} {
		files[name] = f.read(name)
		if info, err := os.Stat(f.path(name)); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: mode %v, error %v; want mode 0600", name, info.Mode(), err)
		}
	}
	if strings.Contains(first.Stdout+first.Stderr, "wf_") {
		t.Errorf("a key was printed:\n%s", first.Stdout)
	}

	for name, c := range map[string]struct{ got, want int }{
		"the same command":        {run("data", "etc", "--tenant", "shop"), exit.OK},
		"another tenant":          {run("data", "etc", "--tenant", "ink"), exit.Conflict},
		"another directory":       {run("data", "other"), exit.Conflict},
		"another store":           {run("data2", "etc"), exit.Conflict},
		"a tenant named as a key": {run("data3", "etc3", "--tenant", "admin"), exit.Usage},
		"no store":                {f.warifu("init", "--dir", f.path("etc4")).Code, exit.Usage},
	} {
		if c.got != c.want {
			t.Errorf("%s: exit code %d, want %d", name, c.got, c.want)
		}
	}
	for name, text := range files {
		if f.read(name) != text {
			t.Errorf("a later init changed %s", name)
		}
	}
}

func TestInitKeepsAnotherInstallationsKey(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.write("shop.key", "of another installation")
	args := []string{"init", "--data", f.path("data"), "--dir", f.dir, "--tenant", "shop"}
	f.warifu(args...).Want(t, exit.Conflict, "", "shop.key")
	if f.read("shop.key") != "of another installation" {
		t.Error("init overwrote the existing key file")
	}
	if err := os.Remove(f.path("shop.key")); err != nil {
		t.Fatal(err)
	}
	f.warifu(args...).Want(t, exit.OK, "shop.key", "")
}

func TestBootstrapWritesItsKeyToAFile(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.warifu("keys", "bootstrap", "--data", f.path("data"), "--out", f.dir).Want(t, exit.Usage, "", "")
	got := f.warifu("keys", "bootstrap", "--data", f.path("data"), "--out", f.path("admin.key"))
	if got.Code != exit.OK || strings.Contains(got.Stdout, "wf_") {
		t.Fatalf("result = %+v, want success without printing the key", got)
	}
	f.setenv("WARIFU_URL="+f.serve("--data", f.path("data")).url, "WARIFU_API_KEY_FILE="+f.path("admin.key"))
	f.warifu("tenants", "create", "ink", "--reason", "r").Want(t, exit.OK, "ink", "")
}
