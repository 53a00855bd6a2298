package config

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/storage/sqlstore"
)

// The values of the "filter" setting, which enables a Bloom filter in front of the store.
const (
	FilterOn  = "on"
	FilterOff = "off"
)

// The values of the "store_pooler" setting.
const (
	poolerAuto = "auto"
	poolerOn   = "on"
)

// Limits for the SQL store's settings.
const (
	connsMax        = 1000
	storeTimeoutMin = 10 * time.Millisecond
	storeTimeoutMax = time.Minute // the server's limit for one batch
	filterMemoryMin = 1 << 20
	filterMemoryMax = 64 << 30
)

// memoryLimitMin is the smallest memory_limit that fits the embedded store and requests in flight.
const memoryLimitMin = 128 << 20

// validateStore checks the store settings and sets c.target.
func (c *Config) validateStore(parse targetParser) error {
	errs := validationErrors{c.resolveTarget(parse)}
	for key, n := range map[string]int32{"store_conns": c.Conns, "store_sweep_conns": c.SweepConns} {
		if n < 1 || n > connsMax {
			errs.addf(key, "must be between 1 and %d, not %d", connsMax, n)
		}
	}
	if c.MaxConns != 0 && c.MaxConns < sqlstore.MaxConnsMin {
		errs.addf("store_max_conns", "must be 0 or at least %d, not %d; requests, background work and readiness each need a connection", sqlstore.MaxConnsMin, c.MaxConns)
	}
	errs.choose("store_pooler", &c.Pooler, poolerAuto, poolerOn)
	errs.between("store_timeout", c.StoreTimeout, storeTimeoutMin, storeTimeoutMax)
	errs.between("store_connect_timeout", c.ConnectTimeout, storeTimeoutMin, storeTimeoutMax)
	errs.between("store_acquire_timeout", c.AcquireTimeout, storeTimeoutMin, storeTimeoutMax)
	errs.between("store_lock_timeout", c.LockTimeout, storeTimeoutMin, storeTimeoutMax)
	if c.Isolation != "" {
		errs.choose("store_isolation", &c.Isolation, string(sqlstore.ReadCommitted), string(sqlstore.Serializable))
	}
	errs.choose("on_history_loss", &c.OnHistoryLoss, HistoryLossMark, HistoryLossAlert)
	errs.choose("filter", &c.Filter, FilterOn, FilterOff)
	if c.FilterMemory < filterMemoryMin || c.FilterMemory > filterMemoryMax {
		errs.addf("filter_memory", "must be between 1 MiB and 64 GiB, not %s", format.Size(float64(c.FilterMemory)))
	}
	if c.MemoryLimit != 0 && c.MemoryLimit < memoryLimitMin {
		errs.addf("memory_limit", "must be 0 or at least 128 MiB, not %s", format.Size(float64(c.MemoryLimit)))
	}
	return errors.Join(errs...)
}

// Target returns the store selected by the settings "data", "store" and "store_file".
func (c *Config) Target() Target { return c.target }

// NamesStore reports whether a setting selects the store. Otherwise Target is the default directory.
func (c *Config) NamesStore() bool {
	return c.Store != "" || c.StoreFile != "" || c.raw["data"].isSet()
}

type targetParser func(name string) (Target, error)

func (c *Config) resolveTarget(parse targetParser) error {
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
	if c.target, err = parse(name); err != nil {
		return fmt.Errorf("store: %w", err)
	}
	c.target = c.target.From(c.StoreFile)
	if c.raw["data"].isSet() && (c.target.IsSQL() || filepath.Clean(c.target.Dir) != filepath.Clean(c.Data)) {
		return fmt.Errorf("store (%s) and data (%s) name different stores; set only one", c.target, c.Data)
	}
	if !c.target.IsSQL() {
		c.Data = c.target.Dir
	}
	return nil
}

// The values of the "on_history_loss" setting, which applies when a database loses commits.
const (
	HistoryLossAlert = "alert"
	HistoryLossMark  = "mark"
)

// SQLConfig returns the settings of the SQL store.
func (c *Config) SQLConfig(log *slog.Logger) sqlstore.Config {
	return sqlstore.Config{
		URL: c.target.URL, Isolation: sqlstore.Isolation(c.Isolation), Conns: c.Conns, SweepConns: c.SweepConns,
		CallTimeout: c.StoreTimeout, ConnectTimeout: c.ConnectTimeout, AcquireTimeout: c.AcquireTimeout, LockTimeout: c.LockTimeout,
		Logger: log, SweepGrace: c.SweepGrace, ReadURL: c.target.ReadURL, MaxConns: c.MaxConns, Pooler: c.Pooler == poolerOn,
		ContinueAfterLoss: c.OnHistoryLoss == HistoryLossAlert,
	}
}
