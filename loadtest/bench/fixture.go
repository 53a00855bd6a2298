package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/loadtest/peers"
	"github.com/warifu/warifu/loadtest/process"
)

// fixture holds the data directory of one benchmark experiment, and the processes that it has
// started.
type fixture struct {
	name            string
	dir             string
	opts            *options
	program         string         // the warifu binary
	pprofURLs       map[int]string // pprof base URL by server PID
	postgresVersion string         // set once a database was started
	cleanups        []func() error // run in reverse order by fixture.close
	preloads        *preloads      // stores filled with records in advance, shared by all experiments
}

// subdir creates a subdirectory and returns its path. A failure surfaces when the path is used.
func (f *fixture) subdir(name string) string {
	dir := filepath.Join(f.dir, name)
	_ = os.MkdirAll(dir, 0o700)
	return dir
}

// nested returns a child fixture. Children use the same directory, so only one may be open at a
// time.
func (f *fixture) nested() *fixture {
	return &fixture{name: f.name, dir: f.subdir("nested"), opts: f.opts, program: f.program, pprofURLs: f.pprofURLs}
}

// close stops the fixture's processes and deletes its data.
func (f *fixture) close() error {
	var errs []error
	for _, stop := range slices.Backward(f.cleanups) {
		errs = append(errs, stop())
	}
	return errors.Join(append(errs, os.RemoveAll(f.dir))...)
}

// target is a server under test.
type target struct {
	url, key    string
	metrics     string // base URL of /metrics
	pid         int
	databasePID int // 0 if the server has no database
}

func (t *target) job(role string, callers int) job {
	return job{Role: role, Callers: callers, Address: t.url, Key: t.key, PID: t.pid, Database: t.databasePID}
}

var (
	listenPattern = regexp.MustCompile(`listens on (http://\S+)`)
	apiKeyPattern = regexp.MustCompile(`API key\s+(\S+)`)
)

func matchOf(re *regexp.Regexp) func([]byte) string {
	return func(text []byte) string {
		if m := re.FindSubmatch(text); m != nil {
			return string(m[1])
		}
		return ""
	}
}

// startWarifu starts `warifu dev` on a new embedded store.
func (f *fixture) startWarifu(ctx context.Context) (*target, error) {
	return f.startDev(ctx, "--data", f.subdir("warifu"))
}

// startDev starts `warifu dev` in the fixture's directory, with the given store flags.
func (f *fixture) startDev(ctx context.Context, store ...string) (*target, error) {
	args := slices.Concat([]string{"dev", "--listen", "127.0.0.1:0"}, store, strings.Fields(f.opts.server))
	var profiles string
	if f.opts.profile != "" {
		port, err := process.FreePort(ctx)
		if err != nil {
			return nil, err
		}
		profiles = "127.0.0.1:" + port
		args = append(args, "--metrics-listen", profiles)
	}
	p, err := process.Start(ctx, "warifu", f.dir, cleanEnv(), f.program, args...)
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, p.Stop)
	t := &target{pid: p.PID()}
	if t.url, err = p.AwaitOutput(ctx, "to print its address", matchOf(listenPattern)); err != nil {
		return nil, err
	}
	if t.key, err = p.AwaitOutput(ctx, "to print its API key", matchOf(apiKeyPattern)); err != nil {
		return nil, err
	}
	t.metrics = t.url
	if profiles != "" {
		t.metrics = "http://" + profiles
		f.pprofURLs[t.pid] = t.metrics
	}
	return t, nil
}

func cleanEnv() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "WARIFU_") })
}

// cli runs a warifu command, waits for it to exit and returns its standard output.
func (f *fixture) cli(ctx context.Context, env []string, args ...string) ([]byte, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, f.program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = f.dir, append(cleanEnv(), env...), &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("warifu %s: %w: %s", args[0], err, &stderr)
	}
	return out, nil
}

// startEmpty starts a baseline server, whose handler does no work, in a child process.
func (f *fixture) startEmpty(ctx context.Context) (*target, error) {
	c, err := startChild(ctx, &job{Role: roleEmpty})
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, c.stop)
	line, err := bufio.NewReader(c.out).ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("empty server: %w", err)
	}
	return &target{url: strings.TrimSpace(line), pid: c.cmd.Process.Pid}, nil
}

// startRedis starts a Redis that syncs every write.
func (f *fixture) startRedis(ctx context.Context) (*target, error) {
	redis, address, err := peers.StartRedis(ctx, f.subdir("redis"))
	if err != nil {
		return nil, err
	}
	f.cleanups = append(f.cleanups, redis.Stop)
	return &target{url: address, pid: redis.PID()}, nil
}

// program returns the binary to measure. Without -binary it builds one in dir.
func (o *options) program(ctx context.Context, dir string) (string, error) {
	if o.binary != "" {
		program, err := exec.LookPath(o.binary)
		if err != nil {
			return "", fmt.Errorf("-binary: %w", err)
		}
		return filepath.Abs(program)
	}
	program := filepath.Join(dir, "warifu")
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-o", program, "github.com/warifu/warifu/cmd/warifu")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build warifu: %w\n%s", err, out)
	}
	return program, nil
}

// fetchProfile waits for the benchmark's warm-up to end, and then saves a CPU profile of a server.
func fetchProfile(ctx context.Context, base string, seconds float64, file string) error {
	if err := backoff.Sleep(ctx, warmMax); err != nil {
		return err
	}
	profile, err := httpGet(ctx, fmt.Sprintf("%s/debug/pprof/profile?seconds=%d", base, max(1, int(seconds))))
	if err != nil {
		return fmt.Errorf("profile: %w", err)
	}
	return os.WriteFile(file, profile, 0o600)
}

// linkTree copies an embedded store's directory. It hard-links table and blob files, which never
// change once written.
func linkTree(from, to string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		switch {
		case d.IsDir():
			return os.MkdirAll(target, 0o700)
		case filepath.Ext(path) == ".sst", filepath.Ext(path) == ".blob":
			return os.Link(path, target) //nolint:gosec // this run created both directories
		}
		data, err := os.ReadFile(path) //nolint:gosec // this run created the directory
		if err != nil {
			return err
		}
		return os.WriteFile(target, data, 0o600)
	})
}
