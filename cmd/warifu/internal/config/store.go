package config

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/storage/sqlstore"
)

// The values of filter.
const (
	FilterOn  = "on"
	FilterOff = "off"
)

// Bounds of what is configured of SQL stores.
const (
	connsMax        = 1000
	storeTimeoutMin = 10 * time.Millisecond
	storeTimeoutMax = time.Minute // the server gives a batch no more
	filterMemoryMin = 1 << 20
	filterMemoryMax = 64 << 30
)

// BindStoreFlags adds --config and the flags of the store settings.
func BindStoreFlags(cmd *cobra.Command) {
	cmd.Flags().String("config", "", "YAML configuration file (WARIFU_CONFIG)")
	for _, s := range Settings {
		if strings.HasPrefix(s.Key, "store") {
			s.bind(cmd, ServeDefault)
		}
	}
}

// BindSettings adds the flags of the named settings.
func BindSettings(cmd *cobra.Command, keys ...string) {
	for _, s := range Settings {
		if slices.Contains(keys, s.Key) {
			s.bind(cmd, ServeDefault)
		}
	}
}

// oneStore makes store and store_file one setting: whichever the later layer
// has is in force, and one layer that has both is refused.
func oneStore(layers []map[string]any) error {
	for _, layer := range layers[1:] {
		store, file := isSet(layer["store"]), isSet(layer["store_file"])
		switch {
		case store && file:
			return errors.New("store and store_file are both given; give one of them")
		case store:
			layer["store_file"] = ""
		case file:
			layer["store"] = ""
		}
	}
	return nil
}

// isSet: an empty variable is one that is not set.
func isSet(value any) bool { return value != nil && value != "" }

// validateStore finds out which store is meant, and reports all faults.
func (c *Config) validateStore() error {
	var faults []error
	fault := func(key, format string, args ...any) {
		faults = append(faults, fmt.Errorf("%s: %s", key, fmt.Sprintf(format, args...)))
	}
	if err := c.findTarget(); err != nil {
		faults = append(faults, err)
	}
	for key, n := range map[string]count{"store_conns": c.Conns, "store_sweep_conns": c.SweepConns} {
		if n < 1 || n > connsMax {
			fault(key, "%d is not within 1-%d", n, connsMax)
		}
	}
	for key, d := range map[string]time.Duration{
		"store_timeout": c.StoreTimeout, "store_connect_timeout": c.ConnectTimeout, "store_acquire_timeout": c.AcquireTimeout,
		"store_lock_timeout": c.LockTimeout,
	} {
		if d < storeTimeoutMin || d > storeTimeoutMax {
			fault(key, "%v is not within %v-%v", d, storeTimeoutMin, storeTimeoutMax)
		}
	}
	switch sqlstore.Isolation(c.Isolation) {
	case "", sqlstore.ReadCommitted, sqlstore.Serializable:
	default:
		fault("store_isolation", "%q is not %q or %q", c.Isolation, sqlstore.ReadCommitted, sqlstore.Serializable)
	}
	if c.OnHistoryLoss != HistoryLossAlert && c.OnHistoryLoss != HistoryLossMark {
		fault("on_history_loss", "%q is not %s or %s", c.OnHistoryLoss, HistoryLossAlert, HistoryLossMark)
	}
	if c.Filter != FilterOn && c.Filter != FilterOff {
		fault("filter", "%q is not on or off", c.Filter)
	}
	if c.FilterMemory < filterMemoryMin || c.FilterMemory > filterMemoryMax {
		fault("filter_memory", "%d bytes are not within 1MiB-64GiB", c.FilterMemory)
	}
	return errors.Join(faults...)
}

// Target returns the store that data, store and store_file select.
func (c *Config) Target() Target { return c.target }

// findTarget sets the target from store, store_file and data.
func (c *Config) findTarget() error {
	name := c.Store
	if c.StoreFile != "" {
		var err error
		if name, err = system.ReadSecretFile(c.StoreFile); err != nil {
			return fmt.Errorf("store_file: %w", err)
		}
		if name == "" {
			return fmt.Errorf("store_file: %s is empty", c.StoreFile)
		}
	}
	if name == "" {
		c.target = Target{Dir: c.Data}
		return nil
	}
	var err error
	if c.target, err = ParseTarget(name); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	if isSet(c.given["data"]) && (c.target.IsSQL() || filepath.Clean(c.target.Dir) != filepath.Clean(c.Data)) {
		return fmt.Errorf("store: it is %s, and data is %s; give one of them", c.target, c.Data)
	}
	if !c.target.IsSQL() {
		c.Data = c.target.Dir
	}
	return nil
}

// PageTokenKey reads the key that signs page tokens. It returns nil if none is
// configured, and the server then generates one.
func (c *Config) PageTokenKey() ([]byte, error) {
	if c.PageTokenFile == "" {
		return nil, nil
	}
	key, err := system.ReadSecretFile(c.PageTokenFile)
	if err == nil && len(key) < pagetoken.KeyBytesMin {
		err = fmt.Errorf("%s has %d bytes; a key has %d or more", c.PageTokenFile, len(key), pagetoken.KeyBytesMin)
	}
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("page_token_key_file: %w", err))
	}
	return []byte(key), nil
}

// count is a number that may be written as text, as variables and flags are.
type count int32

func decodeCount(from, to reflect.Type, value any) (any, error) {
	if to != reflect.TypeFor[count]() || from.Kind() != reflect.String {
		return value, nil
	}
	n, err := strconv.ParseInt(value.(string), 10, 32)
	if err != nil {
		return nil, fmt.Errorf("%q is not a number", value)
	}
	return count(n), nil
}

// byteSize is a number of bytes, written with its unit.
type byteSize int64

var byteUnits = []struct {
	name  string
	shift int
}{{"KiB", 10}, {"MiB", 20}, {"GiB", 30}}

func decodeBytes(from, to reflect.Type, value any) (any, error) {
	if to != reflect.TypeFor[byteSize]() {
		return value, nil
	}
	if text, ok := value.(string); ok && from.Kind() == reflect.String {
		for _, unit := range byteUnits {
			number, ok := strings.CutSuffix(text, unit.name)
			n, err := strconv.ParseInt(strings.TrimSpace(number), 10, 64)
			if ok && err == nil && n >= 0 && n <= math.MaxInt64>>unit.shift {
				return byteSize(n << unit.shift), nil
			}
		}
	}
	return nil, fmt.Errorf("%v is not a size such as 64MiB (KiB, MiB, GiB)", value)
}

// The values of on_history_loss.
const (
	HistoryLossAlert = "alert"
	HistoryLossMark  = "mark"
)

// SQLConfig returns the settings of the SQL store.
func (c *Config) SQLConfig(log *slog.Logger) sqlstore.Config {
	return sqlstore.Config{
		URL: c.target.URL, Isolation: sqlstore.Isolation(c.Isolation), Conns: int32(c.Conns), SweepConns: int32(c.SweepConns),
		CallTimeout: c.StoreTimeout, ConnectTimeout: c.ConnectTimeout, AcquireTimeout: c.AcquireTimeout, LockTimeout: c.LockTimeout,
		Logger: log, SweepGrace: c.SweepGrace,
	}
}
