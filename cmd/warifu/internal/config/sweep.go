package config

import (
	"errors"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage/claim"
)

type sweepConfig struct {
	SweepGrace  time.Duration `yaml:"sweep_grace"`
	SweepPeriod time.Duration `yaml:"sweep_period"`
}

const (
	// The sweep grace is how long an expired record is kept before deletion. sweepGraceMin is for
	// the embedded store. SQL stores have a higher minimum, to cover clock skew and delayed writes.
	sweepGraceMin = time.Second
	sweepGraceMax = 30 * 24 * time.Hour
)

// validateSweep must run after validateStore, which sets c.target.
func (c *Config) validateSweep() error {
	var errs validationErrors
	least := sweepGraceMin
	if c.target.IsSQL() {
		least = claim.SweepGrace
	}
	errs.between("sweep_grace", c.SweepGrace, least, sweepGraceMax)
	errs.between("sweep_period", c.SweepPeriod, sweep.PeriodMin, sweep.PeriodMax)
	return errors.Join(errs...)
}
