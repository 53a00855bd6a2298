package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

func TestConfigExampleInServeHelpIsValid(t *testing.T) {
	t.Parallel()
	sys, path := &system.System{}, filepath.Join(t.TempDir(), "warifu.yaml")
	cmd := ServeCommand(sys)
	// The example is the first indented block of the help text.
	example := regexp.MustCompile(`(?m)(^  .*\n)+`).FindString(cmd.Long)
	example = strings.Replace(example, "64 hexadecimal digits", strings.Repeat("ab", 32), 1)
	if err := errors.Join(os.WriteFile(path, []byte(example), 0o600), cmd.ParseFlags([]string{"--config", path})); err != nil {
		t.Fatal(err)
	}
	c, err := config.Load(sys, cmd.Flags(), config.ServeDefault)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := config.TenantTable(c.Tenants); err != nil || len(c.Tenants) != 1 {
		t.Fatalf("the example has %d tenants (error %v), want 1 valid tenant", len(c.Tenants), err)
	}
}
