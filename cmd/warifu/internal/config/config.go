// Package config loads and validates the server's settings, and implements
// `warifu config`.
package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/spf13/pflag"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
)

// Config is the server's configuration. The YAML file overrides the defaults,
// WARIFU_* variables override the file, and flags override all three. Unknown
// names are errors at every level.
type Config struct {
	Listen          string        `yaml:"listen"`
	MetricsListen   string        `yaml:"metrics_listen"`
	Data            string        `yaml:"data"`
	Store           string        `yaml:"store"`
	StoreFile       string        `yaml:"store_file"`
	MemoryLimit     int64         `yaml:"memory_limit" unit:"bytes"`
	Conns           int32         `yaml:"store_conns"`
	SweepConns      int32         `yaml:"store_sweep_conns"`
	MaxConns        int32         `yaml:"store_max_conns"`
	Pooler          string        `yaml:"store_pooler"`
	Isolation       string        `yaml:"store_isolation"`
	StoreTimeout    time.Duration `yaml:"store_timeout"`
	ConnectTimeout  time.Duration `yaml:"store_connect_timeout"`
	AcquireTimeout  time.Duration `yaml:"store_acquire_timeout"`
	LockTimeout     time.Duration `yaml:"store_lock_timeout"`
	OnHistoryLoss   string        `yaml:"on_history_loss"`
	Filter          string        `yaml:"filter"`
	FilterMemory    int64         `yaml:"filter_memory" unit:"bytes"`
	PageTokenFile   string        `yaml:"page_token_key_file"`
	LogLevel        string        `yaml:"log_level"`
	LogFormat       string        `yaml:"log_format"`
	ConnectionAge   time.Duration `yaml:"max_connection_age"`
	Streams         bool          `yaml:"streams"`
	DrainDelay      time.Duration `yaml:"drain_delay"`
	ShutdownTimeout time.Duration `yaml:"shutdown_timeout"`
	Tenants         []Tenant      `yaml:"tenants"`
	servingConfig   `yaml:",inline"`
	webhookConfig   `yaml:",inline"`
	sweepConfig     `yaml:",inline"`
	consoleConfig   `yaml:",inline"`
	backupConfig    `yaml:",inline"`

	raw    layer  // the settings before parsing
	target Target // the store selected by the Data, Store and StoreFile settings
}

// Load reads and validates the configuration, and reports all errors together.
func Load(sys *system.System, flags *pflag.FlagSet, defaultOf func(Setting) string) (*Config, error) {
	return load(sys, flags, defaultOf, ParseTarget)
}

// LoadOffline is Load for a command that never connects to the store, and so needs no sslmode.
func LoadOffline(sys *system.System, flags *pflag.FlagSet, defaultOf func(Setting) string) (*Config, error) {
	return load(sys, flags, defaultOf, parseLocation)
}

func load(sys *system.System, flags *pflag.FlagSet, defaultOf func(Setting) string, parse targetParser) (*Config, error) {
	written, err := readLayers(sys, flags, defaultOf)
	c := &Config{raw: written}
	if err == nil {
		err = written.decode(c)
	}
	if err == nil {
		err = errors.Join(c.validate(), c.validateStore(parse), c.validateServing(), c.validateWebhook(), c.validateSweep(), c.validateBackups(), c.validateConsole())
	}
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("configuration: %w", err))
	}
	return c, nil
}

// LoadFile reads a configuration file alone, without flags or environment variables.
func LoadFile(path string) (*Config, error) {
	return Load(&system.System{Environ: []string{"WARIFU_CONFIG=" + path}}, &pflag.FlagSet{}, ServeDefault)
}

type validationErrors []error

func (e *validationErrors) addf(key, format string, args ...any) {
	*e = append(*e, fmt.Errorf(key+": "+format, args...))
}

// choose checks that value is one of the choices, and normalizes its spelling.
func (e *validationErrors) choose(key string, value *string, choices ...string) {
	var err error
	if *value, err = input.Choice(*value, choices...); err != nil {
		e.addf(key, "%w", err)
	}
}

func (e *validationErrors) between(key string, d, least, most time.Duration) {
	if d < least || d > most {
		e.addf(key, "must be between %s and %s, not %s", input.FormatDuration(least), input.FormatDuration(most), input.FormatDuration(d))
	}
}

// validate checks the server's own settings. TenantTable checks the tenants.
func (c *Config) validate() error {
	var errs validationErrors
	if _, _, err := net.SplitHostPort(c.Listen); err != nil {
		errs.addf("listen", "%q is not host:port", c.Listen)
	}
	if _, _, err := net.SplitHostPort(c.MetricsListen); err != nil && c.MetricsListen != "" {
		errs.addf("metrics_listen", "%q is not host:port; leave it empty to disable metrics", c.MetricsListen)
	}
	if c.Data == "" {
		errs.addf("data", "must not be empty")
	}
	if _, err := c.Level(); err != nil {
		errs.addf("log_level", "%q is not debug, info, warn or error", c.LogLevel)
	}
	errs.choose("log_format", &c.LogFormat, system.LogAuto, system.LogText, system.LogJSON)
	if c.ConnectionAge != 0 && c.ConnectionAge < time.Second {
		errs.addf("max_connection_age", "must be at least 1s, or 0 for no limit, not %s", input.FormatDuration(c.ConnectionAge))
	}
	errs.between("drain_delay", c.DrainDelay, 0, drainDelayMax)
	errs.between("shutdown_timeout", c.ShutdownTimeout, time.Nanosecond, shutdownTimeoutMax)
	return errors.Join(errs...)
}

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
