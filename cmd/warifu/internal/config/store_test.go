package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func secretFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// The store is a database URL, a file that holds one (store_file), or the embedded store ("pebble") in
// the data directory. Flags override variables, which override the YAML file.
func TestStoreTargetComesFromTheHighestPrioritySource(t *testing.T) {
	t.Parallel()
	const db, other = "postgres://u:pw@localhost/x", "cockroach://u@h/y?sslmode=require"
	file := secretFile(t, other+"\n")
	for _, c := range []struct {
		name, yaml string
		environ    []string
		args       []string
		want       Target
		wantData   string
	}{
		{"default", "", nil, nil, Target{Dir: "./warifu-data"}, "./warifu-data"},
		{"data", "data: d\n", nil, nil, Target{Dir: "d"}, "d"},
		{"file", "store: " + db + "\n", nil, nil, Target{URL: db}, "./warifu-data"},
		{"variable", "", []string{"WARIFU_STORE=" + db}, nil, Target{URL: db}, "./warifu-data"},
		{"flag", "", nil, []string{"--store", db}, Target{URL: db}, "./warifu-data"},
		{"secret file", "", []string{"WARIFU_STORE_FILE=" + file}, nil, Target{URL: other, file: file}, "./warifu-data"},
		{"store in a variable overrides store_file in the file", "store_file: " + file + "\n", []string{"WARIFU_STORE=" + db}, nil, Target{URL: db}, "./warifu-data"},
		{"store_file in a flag overrides store in the file", "store: " + db + "\n", nil, []string{"--store-file", file}, Target{URL: other, file: file}, "./warifu-data"},
		{"an empty variable is ignored", "store: " + db + "\n", []string{"WARIFU_STORE_FILE="}, nil, Target{URL: db}, "./warifu-data"},
		{"pebble", "", nil, []string{"--store", "pebble:p"}, Target{Dir: "p"}, "p"},
		{"pebble and the same data", "data: ./p\n", nil, []string{"--store", "pebble:p"}, Target{Dir: "p"}, "p"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			got, err := loadConfig(t, c.yaml, c.environ, c.args)
			if err != nil {
				t.Fatal(err)
			}
			if got.target != c.want || got.Data != c.wantData {
				t.Errorf("target %+v and data %q, want %+v and %q", got.target, got.Data, c.want, c.wantData)
			}
		})
	}
}

func TestStoreSettingsFromAllSourcesReachTheSQLConfig(t *testing.T) {
	t.Parallel()
	c, err := loadConfig(t, "store_conns: 7\nfilter_memory: 2 GiB\nstore_isolation: read committed\n",
		[]string{"WARIFU_STORE_SWEEP_CONNS=3", "WARIFU_STORE=postgres://localhost/x"},
		[]string{"--store-timeout", "2s", "--filter", "off", "--store-connect-timeout", "3s", "--store-acquire-timeout", "40ms"})
	if err != nil {
		t.Fatal(err)
	}
	got := c.SQLConfig(nil)
	if got.URL != "postgres://localhost/x" || got.Conns != 7 || got.SweepConns != 3 || got.Isolation != "read committed" ||
		got.CallTimeout != 2*time.Second || got.ConnectTimeout != 3*time.Second || got.AcquireTimeout != 40*time.Millisecond {
		t.Errorf("SQL config = %+v, want the values set in the file, environment and flags", got)
	}
	if c.FilterMemory != 2<<30 || c.Filter != FilterOff {
		t.Errorf("filter = %s with %d bytes, want off with 2 GiB", c.Filter, c.FilterMemory)
	}
}

func TestInvalidStoreSettingsAreRejectedWithoutThePassword(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, yaml  string
		environ     []string
		wantInError []string
	}{
		{"UnknownScheme", "store: mysql://u:pw@h/x\n", nil, []string{"store: must be pebble:DIR"}},
		{"NotEscaped", "store: postgres://u:pw@pw@h/x\n", nil, []string{"write @ as %40"}},
		{"RemoteWithoutSSLMode", "store: postgres://u:pw@h/x\n", nil, []string{"sslmode=verify-full"}},
		{"NoDirectory", "store: 'pebble:'\n", nil, []string{"directory is missing"}},
		{"StoreAndStoreFile", "store: postgres://h/x\nstore_file: f\n", nil, []string{"store and store_file are both set"}},
		{"InvalidMaxConnsAndPooler", "store_max_conns: 2\nstore_pooler: maybe\n", nil, []string{"store_max_conns", "store_pooler"}},
		{"NoFile", "store_file: nowhere\n", nil, []string{"store_file", "nowhere"}},
		{"EmptyFile", "", []string{"WARIFU_STORE_FILE=" + os.DevNull}, []string{"is empty"}},
		{"DataWithSQLStore", "data: d\n", []string{"WARIFU_STORE=postgres://u:pw@localhost/x"}, []string{"postgres://u:xxxxx@localhost/x", "data (d)"}},
		{"DataDiffersFromPebbleDirectory", "data: d\nstore: pebble:e\n", nil, []string{"pebble:e", "data (d)"}},
		{"ExplicitDefaultDataWithSQLStore", "data: ./warifu-data\nstore: postgres://localhost/x\n", nil, []string{"set only one"}},
		{
			"EveryValueOutOfRange", "store_conns: 0\nstore_sweep_conns: 1001\nstore_isolation: snapshot\nstore_timeout: 61s\nstore_connect_timeout: 9ms\n" +
				"store_acquire_timeout: 0s\nstore_lock_timeout: 0s\non_history_loss: ignore\nfilter: maybe\nfilter_memory: 1KiB\n", nil,
			[]string{"store_conns", "store_sweep_conns", "store_isolation", "store_timeout", "store_connect_timeout", "store_acquire_timeout", "store_lock_timeout", "on_history_loss", "filter:", "filter_memory"},
		},
		{"NotANumber", "", []string{"WARIFU_STORE_CONNS=many"}, []string{`"many" is not a whole number`}},
		{"MemoryLimitTooLow", "memory_limit: 100MiB\n", nil, []string{"memory_limit", "128 MiB"}},
		{"SizeWithoutUnitIsTooFewBytes", "filter_memory: 64\n", nil, []string{"filter_memory", "1 MiB"}},
		{"TooLarge", "filter_memory: 99999999999GiB\n", nil, []string{"filter_memory"}},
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
			if strings.Contains(err.Error(), "pw") {
				t.Errorf("the error reveals the password: %v", err)
			}
		})
	}
}

func TestMaskURLHidesPasswordsEvenInMalformedURLs(t *testing.T) {
	t.Parallel()
	for raw, want := range map[string]string{
		"postgres://h/x":                                "postgres://h/x",
		"postgres://u@h/x":                              "postgres://u@h/x",
		"postgres://u:pw@h:5432/x?sslmode=disable":      "postgres://u:xxxxx@h:5432/x?sslmode=disable",
		"postgres://u:pw@h1:1,h2:2/x":                   "postgres://u:xxxxx@h1:1,h2:2/x",
		"cockroach://u:p%40w@h/x":                       "cockroach://u:xxxxx@h/x",
		"postgres://u:@h/x":                             "postgres://u:xxxxx@h/x",
		"postgres://h/x?password=pw":                    "postgres://h/x?password=xxxxx",
		"postgres://h/x?a=b&pass%77ord=pw&c=d":          "postgres://h/x?a=b&pass%77ord=xxxxx&c=d",
		"postgres://u:pw@h/x?sslpassword=pw&password=p": "postgres://u:xxxxx@h/x?sslpassword=xxxxx&password=xxxxx",
		"postgres://h:5432/x?application_name=a@b":      "postgres://h:5432/x?application_name=a@b",
		// Unescaped characters, which move part of the password into another URL component.
		"postgres://u:p@w@h/x":   "postgres://u:xxxxx@h/x",
		"postgres://u:p/w@h/x":   "postgres://u:xxxxx@h/x",
		"postgres://u:p?w@h/x":   "postgres://u:xxxxx@h/x",
		"postgres://u:p:w#@h/x":  "postgres://u:xxxxx@h/x",
		"pebble:some/where":      "pebble:some/where",
		"postgres://":            "postgres://",
		"postgres://?password=p": "postgres://?password=xxxxx",
	} {
		if got := maskURL(raw); got != want {
			t.Errorf("maskURL(%s) = %s, want %s", raw, got, want)
		}
	}
}
