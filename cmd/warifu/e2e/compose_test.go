//go:build !race

package e2e

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/cmd/warifu/internal/cli"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/daemon"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/tlsfiles"
)

const composeDir = repoRoot + "/deploy/compose"

// composeService holds the fields of a compose service that this test reads.
type composeService struct {
	Image       string
	Command     any // a shell command or a list of arguments
	Environment map[string]string
	Volumes     []string
	Grace       string `yaml:"stop_grace_period"`
}

// This test needs no container engine. It checks that the commands, flags and variables exist,
// that the configuration loads, and that the server has enough time to stop.
// deploy/compose/check loads the files as docker compose does.
func TestComposeFilesStartWarifuWithAValidConfiguration(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob(composeDir + "/*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(f string) bool { return strings.HasPrefix(filepath.Base(f), "warifu") }) // a Warifu configuration, not a compose file
	if len(files) < 3 {
		t.Fatalf("compose files = %q, want at least 3", files)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			var all struct{ Services map[string]composeService }
			if err := yaml.Unmarshal(text, &all); err != nil {
				t.Fatal(err)
			}
			servers := 0
			for name, s := range all.Services {
				if s.Image != "warifu:local" {
					continue
				}
				checkCommandParses(t, name, s.Command)
				if s.Command.([]any)[0] == "serve" {
					servers++
					s.checkServeConfig(t, name)
				}
			}
			if servers == 0 {
				t.Error("the file has no service that runs warifu serve")
			}
		})
	}
}

// requiredVariable matches ${NAME:?message}, which the user must set.
var requiredVariable = regexp.MustCompile(`\$\{\w+:\?[^}]*\}`)

// checkServeConfig checks that the server's configuration loads, that it listens on the published
// port, that an embedded store is on a volume, and that the stop grace period is long enough.
func (s *composeService) checkServeConfig(t *testing.T, name string) {
	t.Helper()
	var environ []string
	for key, value := range s.Environment {
		environ = append(environ, key+"="+requiredVariable.ReplaceAllString(value, "0123456789abcdef"))
	}
	cmd := daemon.ServeCommand(&system.System{})
	if err := cmd.ParseFlags(wordsOf(s.Command)[1:]); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if f := cmd.Flag("config"); f.Changed { // the user supplies this file
		f.Changed = false
		if err := f.Value.Set(""); err != nil {
			t.Fatal(err)
		}
	}
	c, err := config.Load(&system.System{Environ: environ}, cmd.Flags(), config.ServeDefault)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	if err := tlsfiles.CheckPlaintext(c.Listen, c.Insecure); err != nil || c.Listen != "0.0.0.0:8080" {
		t.Errorf("%s listens on %q (error %v), want 0.0.0.0:8080 with plaintext allowed", name, c.Listen, err)
	}
	if !c.Target().IsSQL() && (!strings.HasPrefix(c.Target().Dir, "/data/") || !slices.Contains(s.Volumes, "data:/data")) {
		t.Errorf("%s has its store in %q and the volumes %q, want it on the volume data:/data", name, c.Target().Dir, s.Volumes)
	}
	const composeGrace = "10s" // docker compose's default
	grace, err := time.ParseDuration(cmp.Or(s.Grace, composeGrace))
	if least := c.DrainDelay + c.ShutdownTimeout + daemon.LongPollGrace; err != nil || grace < least {
		t.Errorf("%s takes up to %v to stop, but is killed after %v", name, least, grace)
	}
}

// The compiler flags and the final image stage must be the same.
func TestComposeImageIsBuiltLikeTheCIImage(t *testing.T) {
	t.Parallel()
	read := func(file string) string {
		text, err := os.ReadFile(filepath.Join(repoRoot, "deploy", file))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	finalStage := func(file string) (lines []string) {
		_, stage, ok := strings.Cut(read(file), "FROM scratch\n")
		if !ok {
			t.Fatalf("%s has no stage from scratch", file)
		}
		for line := range strings.Lines(stage) {
			words := strings.Fields(strings.Replace(line, "--from=build ", "", 1))
			if len(words) > 2 && words[0] == "COPY" { // only the source directories may differ
				for i := 1; i < len(words)-1; i++ {
					words[i] = filepath.Base(words[i])
				}
			}
			lines = append(lines, strings.Join(words, " "))
		}
		return lines
	}
	if ci, compose := finalStage("container/Containerfile"), finalStage("compose/Containerfile"); !slices.Equal(ci, compose) {
		t.Errorf("final stage of the CI image = %q, of the compose image = %q; want them equal", ci, compose)
	}
	buildFlags := regexp.MustCompile(`CGO_ENABLED=0 go build (.*?) -ldflags "-s -w`)
	command := func(file string) string {
		return buildFlags.FindString(strings.Join(strings.Fields(read(file)), " "))
	}
	ours, theirs := command("container/build.sh"), command("compose/Containerfile")
	if ours == "" || ours != theirs {
		t.Errorf("build command of the CI image = %q, of the compose image = %q; want them equal", ours, theirs)
	}
}

func wordsOf(command any) (words []string) {
	for _, w := range command.([]any) {
		words = append(words, w.(string))
	}
	return words
}

// checkCommandParses checks that a service's subcommand, flags and arguments are valid.
func checkCommandParses(t *testing.T, service string, command any) {
	t.Helper()
	args := wordsOf(command)
	cmd, rest, err := cli.Root().Find(args)
	if err != nil || !cmd.Runnable() || cmd.Parent() == nil {
		t.Fatalf("%s: no command %q: %v", service, args, err)
	}
	if err := cmd.ParseFlags(rest); err != nil {
		t.Errorf("%s: %v", service, err)
	}
	if store := cmd.Flag("store"); store != nil && store.Changed {
		if _, err := config.ParseTarget(store.Value.String()); err != nil {
			t.Errorf("%s: --store: %v", service, err)
		}
	}
	if err := cmd.Args(cmd, cmd.Flags().Args()); err != nil {
		t.Errorf("%s: %v", service, err)
	}
}
