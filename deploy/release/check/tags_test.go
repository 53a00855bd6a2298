package check

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// newClone returns a shell in a clone that the test may change.
func newClone(t *testing.T) shell {
	t.Helper()
	sh := shell{dir: t.TempDir()}
	sh.run(t, "git", "clone", "--quiet", taggedClone(t), ".")
	return sh
}

func TestOnlyTheTagHasTheReleaseVersion(t *testing.T) {
	t.Parallel()
	sh := newClone(t)
	wantVersion := func(want string) {
		t.Helper()
		if got := sh.run(t, "deploy/release/version.sh"); got != want {
			t.Errorf("got the version %s, want %s", got, want)
		}
	}
	development := func() string { return tag + "+dev." + sh.run(t, "git", "rev-parse", "--short=12", "HEAD") }
	wantVersion(tag)
	writeFile(t, sh.dir, "README.md", "changed")
	wantVersion(development() + ".dirty")
	sh.wantFailure(t, "commit your changes", "deploy/release/tag.sh")
	sh.run(t, "git", "commit", "--all", "--message", "change")
	wantVersion(development())
	sh.wantFailure(t, "already exists", "deploy/release/tag.sh")
}

func TestReleaseNeedsTheVersionsTag(t *testing.T) {
	t.Parallel()
	sh := newClone(t)
	useFakeGitHub(t, sh) // in case the script does not stop
	sh.run(t, "git", "commit", "--all", "--message", "change")
	sh.wantFailure(t, "HEAD has no version tag", "deploy/release/build.sh", "--publish")
	sh.run(t, "git", "tag", "v1.99.0")
	sh.wantFailure(t, "the tag is v1.99.0, but the file VERSION has "+tag[1:], "deploy/release/build.sh", "--publish")
}

func TestOnlyAPrereleaseIsMarkedAsOneInEveryArtifact(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		version, linux string
		prerelease     bool
	}{{"1.99.0-rc.1", "1.99.0~rc.1", true}, {"1.99.0", "1.99.0", false}} {
		t.Run(tc.version, func(t *testing.T) {
			t.Parallel()
			sh := newClone(t)
			github := useFakeGitHub(t, sh)
			publish(t, sh, tc.version)

			if got, want := github.release(), (release{"v" + tc.version, true, tc.prerelease}); got != want {
				t.Errorf("GitHub got the release %+v, want %+v", got, want)
			}
			out := shell{dir: filepath.Join(sh.dir, "bin/release")}
			prefix := "warifu_" + tc.version
			want := append(strings.Fields(out.run(t, "awk", "{print $2}", prefix+"_SHA256SUMS")), prefix+"_SHA256SUMS")
			if slices.Sort(want); !slices.Equal(github.files(), want) {
				t.Errorf("GitHub got the files %q, want %q", github.files(), want)
			}
			if got := out.run(t, "dpkg-deb", "--field", prefix+"_amd64.deb", "Version"); got != tc.linux {
				t.Errorf("the deb has the version %s, want %s", got, tc.linux)
			}
			// An rpm starts with 10 bytes, and then has NAME-VERSION-RELEASE.
			if !strings.HasPrefix(readFile(t, out.dir, prefix+"_amd64.rpm")[10:], "warifu-"+tc.linux+"-1\x00") {
				t.Errorf("the rpm does not have the version %s", tc.linux)
			}
			manifest := out.run(t, "tar", "-xzOf", "warifu-client-"+tc.version+".tgz", "package/package.json")
			if next := strings.Contains(manifest, `"tag": "next"`); next != tc.prerelease {
				t.Errorf("the npm package has the dist-tag next = %t, want %t", next, tc.prerelease)
			}
			chart := out.run(t, "tar", "-xzOf", "warifu-"+tc.version+".tgz", "warifu/Chart.yaml")
			if !strings.Contains(chart, fmt.Sprintf(`artifacthub.io/prerelease: "%t"`, tc.prerelease)) {
				t.Errorf("the chart's artifacthub.io/prerelease annotation does not match the version:\n%s", chart)
			}
			if tc.prerelease {
				for _, name := range []string{"warifu", "warifu:latest"} {
					sh.withEnv("BUILDAH=false").wantFailure(t, "is a prerelease", "deploy/container/publish.sh", "docker://localhost:5000/"+name)
				}
			}
		})
	}
}

// publish follows the steps in CONTRIBUTING.md. Small programs replace the real ones, which are slow to build.
func publish(t *testing.T, sh shell, version string) {
	t.Helper()
	for _, dir := range []string{"cmd/warifu", "cmd/warifu-relay"} {
		sh.run(t, "git", "rm", "--quiet", dir+"/*.go")
		must(t, os.MkdirAll(filepath.Join(sh.dir, dir), 0o700))
		writeFile(t, sh.dir, dir+"/main.go", readFile(t, "testdata/placeholder/main.go"))
	}
	sh.run(t, "go", "run", "./deploy/release/setversion", version)
	sh.run(t, "git", "add", "--all")
	sh.run(t, "git", "commit", "--message", "release")
	sh.run(t, "deploy/release/tag.sh")
	sh.withEnv("GITHUB_TOKEN=test", "PLATFORMS=linux_amd64").run(t, "deploy/release/build.sh", "--publish")
}

type release struct {
	Tag        string `json:"tag_name"`
	Draft      bool   `json:"draft"`
	Prerelease bool   `json:"prerelease"`
}

// fakeGitHub records a release and the names of its files.
type fakeGitHub struct {
	mu struct {
		sync.Mutex
		release release
		files   []string
	}
}

// useFakeGitHub points the clone's goreleaser configuration at a new fakeGitHub.
func useFakeGitHub(t *testing.T, sh shell) *fakeGitHub {
	t.Helper()
	github := &fakeGitHub{}
	server := httptest.NewServer(github)
	t.Cleanup(server.Close)
	urls := fmt.Sprintf("github_urls: { api: %q, upload: %[1]q, download: %[1]q }\n", server.URL+"/")
	writeFile(t, sh.dir, ".goreleaser.yaml", readFile(t, sh.dir, ".goreleaser.yaml")+urls)
	return github
}

func (g *fakeGitHub) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	body, err := io.ReadAll(r.Body)
	switch {
	case strings.HasSuffix(r.URL.Path, "/rate_limit"):
		_, _ = io.WriteString(w, `{"resources": {"core": {"remaining": 5000}}}`)
		return
	case r.Method == http.MethodGet:
		http.NotFound(w, r)
		return
	case strings.HasSuffix(r.URL.Path, "/assets"):
		g.mu.files = append(g.mu.files, r.URL.Query().Get("name"))
	case err == nil:
		err = json.Unmarshal(body, &g.mu.release)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	_, _ = io.WriteString(w, `{"id": 1}`)
}

func (g *fakeGitHub) release() release {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.release
}

func (g *fakeGitHub) files() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(slices.Values(g.mu.files))
}
