package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// loadConfig reads a configuration as `warifu serve` does.
func loadConfig(t *testing.T, yaml string, environ, args []string) (*Config, error) {
	t.Helper()
	cmd := &cobra.Command{}
	BindFlags(cmd, ServeDefault)
	if yaml != "" {
		path := filepath.Join(t.TempDir(), "warifu.yaml")
		if err := os.WriteFile(path, []byte(yaml), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--config", path)
	}
	if err := cmd.ParseFlags(args); err != nil {
		t.Fatal(err)
	}
	return Load(&system.System{Environ: environ}, cmd.Flags(), ServeDefault)
}

func TestFlagsOverrideEnvironmentThenFileThenDefaults(t *testing.T) {
	t.Parallel()
	file := "data: file\nlisten: file:1\nlog_level: error\n"
	environ := []string{"WARIFU_DATA=environment", "WARIFU_LISTEN=environment:1", "WARIFU_INSECURE_LISTEN=true"}
	c, err := loadConfig(t, file, environ, []string{"--data", "flag"})
	if err != nil {
		t.Fatal(err)
	}
	if c.Data != "flag" || c.Listen != "environment:1" || c.LogLevel != "error" || c.LogFormat != system.LogAuto {
		t.Fatalf("config = %+v, want data from the flag, listen from the environment, log_level from the file and the default log_format", c)
	}
}

func TestFlagSetToItsDefaultStillOverridesTheFile(t *testing.T) {
	t.Parallel()
	c, err := loadConfig(t, "listen: 127.0.0.1:1\n", nil, []string{"--listen", "127.0.0.1:8080"})
	if err != nil {
		t.Fatal(err)
	}
	if c.Listen != "127.0.0.1:8080" {
		t.Fatalf("listen = %q, want the flag's 127.0.0.1:8080", c.Listen)
	}
}

func TestFileEnvironmentAndFlagsParseValuesAlike(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		key, text string
		ok        func(*Config) bool
	}{
		{"quota_bytes", "10GiB", func(c *Config) bool { return c.Quotas().Bytes == 10<<30 }},
		{"journal_size", "64MB", func(c *Config) bool { return c.JournalSize == 64e6 }},
		{"filter_memory", "1.5GiB", func(c *Config) bool { return c.FilterMemory == 3<<29 }},
		{"filter_memory", "32Mi", func(c *Config) bool { return c.FilterMemory == 32<<20 }},
		{"quota_keys", "1e6", func(c *Config) bool { return c.Quotas().Keys == 1e6 }},
		{"sweep_grace", "1w", func(c *Config) bool { return c.SweepGrace == 7*24*time.Hour }},
		{"console", "yes", func(c *Config) bool { return c.Console }},
		{"filter", "OFF", func(c *Config) bool { return c.Filter == FilterOff }},
		{"store_isolation", "READ_COMMITTED", func(c *Config) bool { return c.Isolation == "read committed" }},
		{"metrics_listen", "", func(c *Config) bool { return c.MetricsListen == "" }},
	} {
		// Each value is given unquoted and quoted in the file, as a variable with a stray CR, and as a flag.
		s := Setting{Key: c.key}
		for _, in := range []struct {
			yaml          string
			environ, args []string
		}{
			{yaml: c.key + ": " + c.text},
			{yaml: c.key + `: "` + c.text + `"`},
			{environ: []string{s.Variable() + "=" + c.text + "\r"}},
			{args: []string{"--" + s.Flag() + "=" + c.text}},
		} {
			if got, err := loadConfig(t, in.yaml, in.environ, in.args); err != nil || !c.ok(got) {
				t.Errorf("%+v: config = %+v, error %v; want %s parsed from %q", in, got, err, c.key, c.text)
			}
		}
	}
}

// The first release matched the keys of tenants in any letter case.
func TestYAMLKeysAreCaseInsensitive(t *testing.T) {
	t.Parallel()
	c, err := loadConfig(t, "Log_Level: error\nTenants: [{ID: 7, Name: Shop}]\n", nil, nil)
	if err != nil || c.LogLevel != "error" || len(c.Tenants) != 1 || c.Tenants[0].ID != 7 || c.Tenants[0].Name != "Shop" {
		t.Errorf("config = %+v, error %v; want log level error and tenant 7 named Shop", c, err)
	}
	for _, repeated := range []string{"data: a\nData: b\n", "tenants: [{id: 1, ID: 2}]\n"} {
		if _, err := loadConfig(t, repeated, nil, nil); exit.CodeOf(err) != exit.Usage {
			t.Errorf("%q: error = %v, want a usage error for the repeated key", repeated, err)
		}
	}
}

func TestBadSettingsAreUsageErrorsThatNameTheCause(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, yaml  string
		environ     []string
		wantInError []string
	}{
		{"UnknownKey", "lisen: a:1\n", nil, []string{"lisen"}},
		{"UnknownTenantKey", "tenants: [{id: 1, nam: x}]\n", nil, []string{"nam"}},
		{"UnknownPolicyKey", "tenants: [{id: 1, name: x, consumers: [{name: c, leese: 3s}]}]\n", nil, []string{"leese"}},
		{"UnknownVariable", "", []string{"WARIFU_LISTNE=a:1"}, []string{"WARIFU_LISTNE"}},
		{"KeyTwice", "data: a\ndata: b\n", nil, []string{"data"}},
		{"NotYAML", "data: [\n", nil, []string{"warifu.yaml"}},
		{"ShortConnectionAge", "max_connection_age: 10ms\n", nil, []string{"max_connection_age"}},
		{"DurationWithoutUnit", "drain_delay: 5\n", nil, []string{"30s"}},
		{"NotADuration", "tenants: [{id: 1, name: x, default: {retention: 2 moons}}]\n", nil, []string{"2 moons"}},
		{"TextForNumber", "tenants: [{id: one, name: x}]\n", nil, []string{"id"}},
		{"ListForText", "data: [a]\n", nil, []string{"data"}},
		{
			"AllAtOnce", "listen: nowhere\ndata: ''\nlog_level: loud\nlog_format: xml\ndrain_delay: 6m\nshutdown_timeout: 0s\nmetrics_listen: x\n", nil,
			[]string{"listen", "metrics_listen", "data", "log_level", "log_format", "drain_delay", "shutdown_timeout"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			_, err := loadConfig(t, c.yaml, c.environ, nil)
			if exit.CodeOf(err) != exit.Usage {
				t.Fatalf("error = %v, want exit code %d", err, exit.Usage)
			}
			for _, want := range c.wantInError {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%q is not in %q", want, err)
				}
			}
		})
	}
}

// Unknown WARIFU_ variables are errors. These are exceptions: Kubernetes sets some for a
// service named warifu, and clients and `warifu once` use the rest.
func TestKubernetesAndClientVariablesAreNotRejected(t *testing.T) {
	t.Parallel()
	_, err := loadConfig(t, "", []string{
		"WARIFU_SERVICE_HOST=10.0.0.1", "WARIFU_SERVICE_PORT=8080", "WARIFU_SERVICE_PORT_HTTP=8080",
		"WARIFU_PORT=tcp://10.0.0.1:8080", "WARIFU_PORT_8080_TCP=tcp://10.0.0.1:8080", "WARIFU_PORT_8080_TCP_ADDR=10.0.0.1",
		"WARIFU_METRICS_SERVICE_HOST=10.0.0.2", "WARIFU_URL=x", "WARIFU_API_KEY=x", "WARIFU_API_KEY_FILE=x", "WARIFU_FENCE=1",
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
}

func TestDeclaredTenantsLoadWithTheirPoliciesAndKeys(t *testing.T) {
	t.Parallel()
	c, err := loadConfig(t, clitest.TenantYAML, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	table, err := TenantTable(c.Tenants)
	if err != nil {
		t.Fatal(err)
	}
	shop, ok := table.Tenant("shop")
	if !ok || shop.ID != 7 || !shop.Strict {
		t.Fatalf("tenant = %+v, want ID 7 and strict", shop)
	}
	got, declared, err := shop.Consumer("inventory")
	if err != nil || !declared {
		t.Fatalf("inventory: declared = %v, error %v; want it declared", declared, err)
	}
	p := got.Policy
	if !p.Hold || p.Window != 4*time.Hour || p.Retention != 24*time.Hour || p.HoldMax != time.Hour ||
		p.AttemptsMax != 3 || p.ResultBytesMax != 1000 || !got.DigestRequired || !got.Sliding || !got.GrantTooOld || !got.EventTimeRequired ||
		got.LeaseDefault != 10*time.Second || got.LeaseMax != time.Minute || !slices.Equal(got.Labels, []string{"loadtest", "stock"}) {
		t.Fatalf("policy = %+v, want every setting of clitest.TenantYAML", got)
	}
	if expires := c.Tenants[0].Keys[0].ExpiresAt; !expires.Equal(time.Date(2027, 1, 31, 0, 0, 0, 0, time.UTC)) {
		t.Fatalf("the key expires at %v, want 2027-01-31", expires)
	}
}

func TestAllInvalidTenantSettingsAreReportedTogether(t *testing.T) {
	t.Parallel()
	c, err := loadConfig(t, `
tenants:
  - id: 1
    name: a
    keys: [{id: k, secret_sha256: "12"}]
    consumers:
      - {name: x, on_lease_loss: KEEP}
      - {name: y, on_unavailable: OPEN}
      - {name: z, on_too_old: FORGET}
  - id: 2
    name: b
    keys: [{id: l, secret_sha256: "`+clitest.SecretSHA256+`", scopes: [write]}]
`, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = TenantTable(c.Tenants)
	if exit.CodeOf(err) != exit.Usage {
		t.Fatalf("error = %v, want a usage error", err)
	}
	for _, want := range []string{"64 hexadecimal digits", "REGRANT or HOLD", "FAIL_CLOSED or FAIL_OPEN", "REFUSE or GRANT", `scope "write"`} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not in %q", want, err)
		}
	}
}

func TestInvalidLabelsAreReportedWithOtherPolicyErrors(t *testing.T) {
	t.Parallel()
	c, err := loadConfig(t, `
tenants:
  - id: 1
    name: a
    consumers:
      - {name: x, labels: [good, Bad, good], retention: 1h}
      - {name: y, labels: [""]}
`, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = TenantTable(c.Tenants)
	for _, want := range []string{`consumer "x": labels[1] must be`, `labels[2] repeats`, `consumer "x": retention`, `consumer "y": labels[0] must be`} {
		if exit.CodeOf(err) != exit.Usage || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is not in %v", want, err)
		}
	}
	if _, err := loadConfig(t, "tenants: [{id: 1, name: a, default: {labels: [x]}}]", nil, nil); err == nil {
		t.Error("labels in the default policy were accepted, want an error")
	}
}
