package check

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/shared/version"
)

const module = "github.com/warifu/warifu"

// The test fetches the tagged modules as users do, without a replace directive.
// This catches missing tags, wrong requirements and embedded files that git ignores.
func TestTaggedGoModulesBuildAndRunForUsers(t *testing.T) {
	t.Parallel()
	env := goEnvironment(t)
	newApp := func(t *testing.T) shell {
		t.Helper()
		app := shell{dir: t.TempDir(), env: env}
		app.run(t, "go", "mod", "init", "example.com/app")
		return app
	}

	t.Run("a consumer deduplicates", func(t *testing.T) {
		app := newApp(t)
		writeFile(t, app.dir, "main.go", readFile(t, "testdata/consumer/main.go"))
		// The adapter's requirement alone must select the SDK.
		app.run(t, "go", "get", module+"/sdk/go/brokers/redisstream@"+tag)
		app.run(t, "go", "build", "-ldflags=-s -w")
		checkConsumer(t, app)
	})
	t.Run("every module compiles", func(t *testing.T) {
		app := newApp(t)
		files, err := fs.Glob(os.DirFS(taggedClone(t)), "sdk/go/*/*/go.mod")
		must(t, err)
		files = append(files, "sdk/go/warifutest/go.mod")
		get, build := []string{"get"}, []string{"build"}
		for _, file := range files {
			if adapter := path.Join(module, path.Dir(file)); path.Base(adapter) != "conformance" { // test suites
				get, build = append(get, adapter+"@"+tag), append(build, adapter)
			}
		}
		app.run(t, "go", get...)
		app.run(t, "go", build...)
	})
	t.Run("the README's program runs", func(t *testing.T) {
		app := newApp(t)
		_, program, _ := strings.Cut(readFile(t, filepath.Join(taggedClone(t), "README.md")), "```go\n")
		program, _, _ = strings.Cut(program, "```")
		writeFile(t, app.dir, "main.go", program)
		app.run(t, "go", "mod", "tidy")
		app.run(t, "go", "build", "-ldflags=-s -w")
		app = app.withEnv(startServer(t, unpackArchive(t)).ClientEnv()...)
		for _, want := range []string{"replayed false", "replayed true"} {
			if got := app.run(t, "./app"); !strings.Contains(got, want) {
				t.Errorf("the program printed %q, want %q", got, want)
			}
		}
	})
}

// checkConsumer sends three messages with two event IDs to the program in testdata/consumer.
func checkConsumer(t *testing.T, app shell) {
	t.Helper()
	address, redis := startRedis(t)
	redis("XGROUP", "CREATE", "orders", "workers", "0", "MKSTREAM")
	worker := subprocess.MustStart(t, app.withEnv(startServer(t, unpackArchive(t)).ClientEnv()...).command("./app", address))
	for _, id := range []string{"a", "a", "b"} {
		entry := redis("XADD", "orders", "*", "id", id, "body", "placed")
		worker.MustAwait(t, "to acknowledge "+entry, func() bool {
			return strings.Contains(redis("XINFO", "GROUPS", "orders"), "pending\n0\nlast-delivered-id\n"+entry)
		})
	}
	worker.Stop()
	if got, want := worker.Stdout(), version.Number+"\na\nb\n"; got != want || worker.ExitCode() != 0 {
		t.Errorf("the consumer printed %q and exited with %d, want %q", got, worker.ExitCode(), want)
	}
}

// goEnvironment makes Go fetch Warifu's modules from the tagged clone, into a temporary module cache.
func goEnvironment(t *testing.T) []string {
	t.Helper()
	clone, cache := taggedClone(t), t.TempDir()
	shared := shell{}.run(t, "go", "env", "GOMODCACHE")
	linkDependencies(t, shared, cache, ".")
	// Without "direct", Go contacts no code host.
	proxies := strings.FieldsFunc(shell{}.run(t, "go", "env", "GOPROXY"), func(r rune) bool { return r == ',' || r == '|' })
	proxies = slices.DeleteFunc(proxies, func(proxy string) bool { return proxy == "direct" })
	return []string{
		"GOMODCACHE=" + cache, "GOFLAGS=" + shell{}.run(t, "go", "env", "GOFLAGS") + " -modcacherw", "GOWORK=off",
		"GOPROXY=" + strings.Join(slices.Insert(proxies, 0, "file://"+shared+"/cache/download"), ","),
		"GOPRIVATE=" + module, "GONOPROXY=" + module, "GONOSUMDB=" + module,
		"GIT_ALLOW_PROTOCOL=file", "GIT_CONFIG_COUNT=1",
		"GIT_CONFIG_KEY_0=url.file://" + clone + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + module,
	}
}

// linkDependencies links the shared cache's other modules into cache, which saves extracting them again.
// It leaves out Warifu's modules, so the shared cache never keeps a version that was not released.
func linkDependencies(t *testing.T, shared, cache, dir string) {
	t.Helper()
	private := []string{"github.com/warifu", "cache/download/github.com/warifu", "cache/vcs"}
	must(t, os.MkdirAll(filepath.Join(cache, dir), 0o700))
	entries, err := os.ReadDir(filepath.Join(shared, dir))
	must(t, err)
	for _, entry := range entries {
		name := path.Join(dir, entry.Name())
		if slices.ContainsFunc(private, func(p string) bool { return strings.HasPrefix(p, name+"/") }) {
			linkDependencies(t, shared, cache, name)
		} else if !slices.Contains(private, name) {
			must(t, os.Symlink(filepath.Join(shared, name), filepath.Join(cache, name)))
		}
	}
}
