// Package config loads and validates the server's settings, and implements
// `warifu config`.
package config

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-viper/mapstructure/v2"
	"github.com/knadh/koanf/parsers/yaml"
	"github.com/knadh/koanf/providers/confmap"
	"github.com/knadh/koanf/providers/file"
	"github.com/knadh/koanf/v2"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// Config is the server's configuration. The YAML file overrides the defaults,
// WARIFU_* variables override the file, and flags override all three. Unknown
// names are errors at every level.
type Config struct {
	Listen          string        `koanf:"listen"`
	MetricsListen   string        `koanf:"metrics_listen"`
	Data            string        `koanf:"data"`
	Store           string        `koanf:"store"`
	StoreFile       string        `koanf:"store_file"`
	Conns           count         `koanf:"store_conns"`
	SweepConns      count         `koanf:"store_sweep_conns"`
	Isolation       string        `koanf:"store_isolation"`
	StoreTimeout    time.Duration `koanf:"store_timeout"`
	ConnectTimeout  time.Duration `koanf:"store_connect_timeout"`
	AcquireTimeout  time.Duration `koanf:"store_acquire_timeout"`
	LockTimeout     time.Duration `koanf:"store_lock_timeout"`
	OnHistoryLoss   string        `koanf:"on_history_loss"`
	Filter          string        `koanf:"filter"`
	FilterMemory    byteSize      `koanf:"filter_memory"`
	PageTokenFile   string        `koanf:"page_token_key_file"`
	LogLevel        string        `koanf:"log_level"`
	LogFormat       string        `koanf:"log_format"`
	DrainDelay      time.Duration `koanf:"drain_delay"`
	ShutdownTimeout time.Duration `koanf:"shutdown_timeout"`
	Tenants         []Tenant      `koanf:"tenants"`
	platformConfig  `koanf:",squash"`
	webhookConfig   `koanf:",squash"`
	sweepConfig     `koanf:",squash"`
	consoleConfig   `koanf:",squash"`
	backupConfig    `koanf:",squash"`

	written map[string]any // all layers together, as they were written
	given   map[string]any // the same without the defaults
	target  Target         // what data, store and store_file come to
}

// Setting is a configuration value that is also an environment variable and a
// flag.
type Setting struct {
	Key, Help string
	Dev       string // default of `warifu dev`
	Serve     string // default of `warifu serve`
}

// Variable returns the name of the setting's environment variable.
func (s Setting) Variable() string { return EnvPrefix + strings.ToUpper(s.Key) }

// Flag returns the name of the setting's flag.
func (s Setting) Flag() string { return strings.ReplaceAll(s.Key, "_", "-") }

// EnvPrefix starts the name of every variable that configures this program.
const EnvPrefix = "WARIFU_"

// Settings lists every setting. With its defaults `warifu dev` uses a single port,
// for metrics too, and stops without a delay.
var Settings = append([]Setting{
	{"listen", "address of the API, health and reflection", "127.0.0.1:8080", "127.0.0.1:8080"},
	{"metrics_listen", "address of /metrics, and of /debug/pprof where it is loopback; empty: off ('warifu dev': on the API's, where that is loopback)", "", "127.0.0.1:9090"},
	{"data", "folder of the embedded store", "./warifu-data", "./warifu-data"},
	{"store", "where claims are kept: pebble:DIR, cockroach://… or postgres://…; empty: in data", "", ""},
	{"store_file", "file with the store's URL, to keep its password out of lists of processes and variables", "", ""},
	{"store_conns", "SQL stores: connections for traffic", "16", "16"},
	{"store_sweep_conns", "SQL stores: further connections, for sweeps and lists", "2", "2"},
	{"store_isolation", "SQL stores: read committed or serializable; empty: what suits the database", "", ""},
	{"store_timeout", "SQL stores: how long a call may take, with all its retries", "5s", "5s"},
	{"store_connect_timeout", "SQL stores: how long making a connection may take", "5s", "5s"},
	{"store_acquire_timeout", "SQL stores: how long a call waits for a connection when all are in use", "250ms", "250ms"},
	{"store_lock_timeout", "SQL stores: how long a call waits for a locked row before that key fails with OVERLOADED", "100ms", "100ms"},
	{"on_history_loss", "PostgreSQL: after a failover that lost commits, alert (raise a finding) or mark (also set the restore mark)", HistoryLossAlert, HistoryLossAlert},
	{"filter", "SQL stores: on or off: a Bloom filter that guesses which trip comes first", FilterOn, FilterOn},
	{"filter_memory", "SQL stores: memory of the filter, such as 64MiB", "64MiB", "64MiB"},
	{"page_token_key_file", "file with 16 bytes or more, the same for all servers of one store: they take each other's page tokens", "", ""},
	{"log_level", "debug, info, warn or error", "warn", "info"},
	{"log_format", "auto (text on a terminal, else JSON), text or json", system.LogAuto, system.LogAuto},
	{"drain_delay", "after SIGTERM: how long to serve on while /readyz already says no", "0s", "5s"},
	{"shutdown_timeout", "after the drain delay: how long requests under way may take", "10s", "20s"},
}, slices.Concat(platformSettings, webhookSettings, sweepSettings, backupSettings, consoleSettings)...)

// clientVariables are the other variables this program reads.
var clientVariables = []string{"WARIFU_URL", "WARIFU_API_KEY", "WARIFU_API_KEY_FILE", "WARIFU_CONFIG", "WARIFU_CONTEXT"}

// injected are variables that Kubernetes sets for a service whose name begins
// with "warifu". They are nobody's mistake.
var injected = regexp.MustCompile(`_SERVICE_HOST$|_SERVICE_PORT(_.*)?$|_PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$`)

// BindFlags adds --config and a flag for every setting.
func BindFlags(cmd *cobra.Command, defaultOf func(Setting) string) {
	cmd.Flags().String("config", "", "YAML configuration file (WARIFU_CONFIG)")
	for _, s := range Settings {
		s.bind(cmd, defaultOf)
	}
}

func (s Setting) bind(cmd *cobra.Command, defaultOf func(Setting) string) {
	cmd.Flags().String(s.Flag(), defaultOf(s), s.Help+" ("+s.Variable()+")")
	if d := defaultOf(s); d == "true" || d == "false" {
		cmd.Flags().Lookup(s.Flag()).NoOptDefVal = "true"
	}
}

// Load reads and validates the configuration, and reports all errors together.
func Load(sys *system.System, flags *pflag.FlagSet, defaultOf func(Setting) string) (*Config, error) {
	layers, err := readLayers(sys, flags, defaultOf)
	if err != nil {
		return nil, err
	}
	k, given := koanf.New("."), map[string]any{}
	for i, layer := range layers {
		if err := k.Load(confmap.Provider(layer, "."), nil); err != nil {
			return nil, exit.With(exit.Usage, fmt.Errorf("configuration: %w", err))
		}
		if i > 0 {
			maps.Copy(given, layer)
		}
	}
	c := Config{given: given}
	err = k.UnmarshalWithConf("", &c, koanf.UnmarshalConf{DecoderConfig: &mapstructure.DecoderConfig{
		TagName: "koanf", ErrorUnused: true,
		DecodeHook: mapstructure.ComposeDecodeHookFunc(decodeDuration, decodeTime, decodeCount, decodeBytes, decodeLimit, decodeBool),
	}})
	if err == nil {
		err = errors.Join(c.validate(), c.validateStore(), c.validatePlatform(), c.validateWebhook(), c.validateSweep(), c.validateBackups(), c.validateConsole())
	}
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("configuration: %w", err))
	}
	c.written = k.Raw()
	return &c, nil
}

// readLayers returns defaults, file, environment and flags, in this order.
func readLayers(sys *system.System, flags *pflag.FlagSet, defaultOf func(Setting) string) ([]map[string]any, error) {
	defaults, set := map[string]any{}, map[string]any{}
	for _, s := range Settings {
		defaults[s.Key] = defaultOf(s)
		if f := flags.Lookup(s.Flag()); f != nil && f.Changed {
			set[s.Key] = f.Value.String()
		}
	}
	environment, err := readEnvironment(sys)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	path := sys.Env("WARIFU_CONFIG")
	if f := flags.Lookup("config"); f != nil && f.Changed {
		path = f.Value.String()
	}
	fromFile, err := readConfigFile(path)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	layers := []map[string]any{defaults, fromFile, environment, set}
	if err := oneStore(layers); err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	return layers, nil
}

func readConfigFile(path string) (map[string]any, error) {
	if path == "" {
		return map[string]any{}, nil
	}
	k := koanf.New(".")
	if err := k.Load(file.Provider(path), yaml.Parser()); err != nil {
		return nil, fmt.Errorf("configuration file %s: %w", path, err)
	}
	return k.Raw(), nil
}

func readEnvironment(sys *system.System) (map[string]any, error) {
	known := map[string]string{}
	for _, s := range Settings {
		known[s.Variable()] = s.Key
	}
	values := map[string]any{}
	var faults []error
	for _, entry := range sys.Environ {
		name, value, _ := strings.Cut(entry, "=")
		if !strings.HasPrefix(name, EnvPrefix) || slices.Contains(clientVariables, name) ||
			slices.Contains(onceVariables, name) || injected.MatchString(name) {
			continue
		}
		key, ok := known[name]
		if !ok {
			faults = append(faults, fmt.Errorf("unknown variable %s; known are %s", name,
				strings.Join(slices.Sorted(maps.Keys(known)), ", ")))
			continue
		}
		values[key] = value
	}
	return values, errors.Join(faults...)
}

// validate reports all faults of the settings; tenants are checked where they
// are built.
func (c *Config) validate() error {
	var faults []error
	fault := func(key, format string, args ...any) {
		faults = append(faults, fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...)))
	}
	if _, _, err := net.SplitHostPort(c.Listen); err != nil {
		fault("listen", "%q is not host:port", c.Listen)
	}
	if _, _, err := net.SplitHostPort(c.MetricsListen); err != nil && c.MetricsListen != "" {
		fault("metrics_listen", "%q is not host:port; empty turns it off", c.MetricsListen)
	}
	if c.Data == "" {
		fault("data", "is empty")
	}
	if _, err := c.Level(); err != nil {
		fault("log_level", "%q is not debug, info, warn or error", c.LogLevel)
	}
	if !slices.Contains([]string{system.LogAuto, system.LogText, system.LogJSON}, c.LogFormat) {
		fault("log_format", "%q is not auto, text or json", c.LogFormat)
	}
	if c.DrainDelay < 0 || c.DrainDelay > drainDelayMax {
		fault("drain_delay", "%v is not within 0s-%v", c.DrainDelay, drainDelayMax)
	}
	if c.ShutdownTimeout <= 0 || c.ShutdownTimeout > shutdownTimeoutMax {
		fault("shutdown_timeout", "%v is not within 1ns-%v", c.ShutdownTimeout, shutdownTimeoutMax)
	}
	return errors.Join(faults...)
}

// Bounds of how long an ending process may take.
const (
	drainDelayMax      = 5 * time.Minute
	shutdownTimeoutMax = 5 * time.Minute
)

// Level parses log_level.
func (c *Config) Level() (slog.Level, error) {
	var level slog.Level
	err := level.UnmarshalText([]byte(c.LogLevel))
	return level, err
}

// decodeDuration reads durations, days included: "36h", "7d", "1d12h".
func decodeDuration(from, to reflect.Type, value any) (any, error) {
	if to != reflect.TypeFor[time.Duration]() {
		return value, nil
	}
	if from.Kind() != reflect.String {
		return nil, fmt.Errorf("%v is not a duration; write it with its unit, such as 30s", value)
	}
	return cmdline.ParseDuration(value.(string))
}

// decodeTime reads RFC 3339 instants, which YAML may have parsed already.
func decodeTime(_, to reflect.Type, value any) (any, error) {
	text, ok := value.(string)
	if !ok || to != reflect.TypeFor[time.Time]() {
		return value, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return nil, fmt.Errorf("%q is not an instant such as 2027-01-31T00:00:00Z", text)
	}
	return t, nil
}

// ServeDefault selects the defaults of `warifu serve`.
func ServeDefault(s Setting) string { return s.Serve }

// DevDefault selects the defaults of `warifu dev`.
func DevDefault(s Setting) string { return s.Dev }

// onceVariables are what the command of `once` finds in its environment.
var onceVariables = []string{
	"WARIFU_CONSUMER", "WARIFU_EVENT_ID", "WARIFU_ATTEMPT", "WARIFU_ATTEMPT_ID", "WARIFU_FENCE",
}
