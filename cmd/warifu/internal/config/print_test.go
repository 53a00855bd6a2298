package config

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
)

func TestPrintMasksSecretsInAnyLetterCase(t *testing.T) {
	t.Parallel()
	c, err := loadConfig(t, strings.Replace(clitest.TenantYAML, "secret_sha256", "SECRET_SHA256", 1), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := c.print(&out); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(out.String(), clitest.SecretSHA256) {
		t.Error("the output contains the key hash")
	}
}
