package pgtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// versionMin is the oldest PostgreSQL that the project supports.
const versionMin = 15

const versionWait = 10 * time.Second

// debianBinDirs matches Debian's PostgreSQL directories, which are not in PATH.
const debianBinDirs = "/usr/lib/postgresql/*/bin"

// accounts are the OS users to try when the tests run as root. PostgreSQL refuses to run as root.
var accounts = []string{"postgres", "nobody"}

var errMissing = fmt.Errorf("no PostgreSQL %d or newer: run .ci/install postgres, or install the Debian package postgresql",
	versionMin)

type programs struct {
	postgres, initdb string
	version          int // major version
}

// findPrograms returns the newest installation in the directories that match pattern, or in PATH.
func findPrograms(ctx context.Context, pattern string, lookPath func(string) (string, error)) (programs, error) {
	dirs, err := filepath.Glob(pattern)
	if err != nil {
		return programs{}, fmt.Errorf("find PostgreSQL: %w", err)
	}
	if inPath, err := lookPath("postgres"); err == nil {
		// The PATH entry may be a symlink, and initdb is next to its target.
		if inPath, err = filepath.EvalSymlinks(inPath); err == nil {
			dirs = append(dirs, filepath.Dir(inPath))
		}
	}
	var all []programs
	for _, dir := range dirs {
		p := programs{postgres: filepath.Join(dir, "postgres"), initdb: filepath.Join(dir, "initdb")}
		if p.version, err = version(ctx, p); err == nil && p.version >= versionMin {
			all = append(all, p)
		}
	}
	if len(all) == 0 {
		return programs{}, cmp.Or(ctx.Err(), errMissing)
	}
	return slices.MaxFunc(all, func(a, b programs) int { return cmp.Compare(a.version, b.version) }), nil
}

var versionLine = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// version returns the major version, or an error if either program is missing.
func version(ctx context.Context, p programs) (int, error) {
	if _, err := exec.LookPath(p.initdb); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, versionWait)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.postgres, "--version") //nolint:gosec // G204: the path comes from findPrograms
	cmd.Env = environment()
	output, err := cmd.Output()
	if err != nil {
		return 0, fmt.Errorf("%s --version: %w", p.postgres, err)
	}
	match := versionLine.FindSubmatch(output)
	if match == nil {
		return 0, fmt.Errorf("%s --version: cannot read %q", p.postgres, output)
	}
	return strconv.Atoi(string(match[1]))
}

// environment is fixed, so that the caller's PGDATA, PGPORT or locale cannot affect a test.
func environment() []string {
	return []string{"PATH=/usr/local/bin:/usr/bin:/bin", "LC_ALL=" + systemLocale, "TZ=UTC"}
}

// account is the OS user that runs the server.
type account struct {
	name       string
	credential *syscall.Credential // nil for the current user
}

// serverAccount returns the current user or, if that is root, the first listed user that exists.
func serverAccount(euid int, names []string) (account, error) {
	if euid != 0 {
		return account{}, nil
	}
	for _, name := range names {
		u, err := user.Lookup(name)
		if errors.As(err, new(user.UnknownUserError)) {
			continue
		}
		if err != nil {
			return account{}, fmt.Errorf("look up user %s: %w", name, err)
		}
		uid, err := strconv.ParseUint(u.Uid, 10, 32)
		if err != nil {
			return account{}, fmt.Errorf("user %s: %w", name, err)
		}
		gid, err := strconv.ParseUint(u.Gid, 10, 32)
		if err != nil {
			return account{}, fmt.Errorf("user %s: %w", name, err)
		}
		return account{name, &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}, nil
	}
	return account{}, fmt.Errorf("PostgreSQL does not run as root, and there is none of the users %q", names)
}

func (a account) chown(path string) error {
	if a.credential == nil {
		return nil
	}
	return os.Chown(path, int(a.credential.Uid), int(a.credential.Gid))
}

// command prepares a program to run as the account in dir. It starts a new session, so that signals
// to this process's group do not reach it.
func (a account) command(ctx context.Context, dir, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env = dir, environment()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: a.credential}
	return cmd
}

// checkAccess verifies that the account can enter dir. exec would misreport that failure as a
// permission error on the program.
func (a account) checkAccess(ctx context.Context, dir string) error {
	if a.credential == nil {
		return nil
	}
	if err := a.command(ctx, "/", "/bin/sh", "-c", `cd "$1"`, "sh", dir).Run(); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return fmt.Errorf("user %s, who runs the server, cannot enter %s (%w): choose another Config.Dir", a.name, dir, err)
	}
	return nil
}
