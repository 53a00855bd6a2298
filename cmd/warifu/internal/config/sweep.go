package config

import (
	"errors"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage/claim"
)

// sweepConfig holds the settings for deleting expired records.
type sweepConfig struct {
	SweepGrace  time.Duration `yaml:"sweep_grace"`
	SweepPeriod time.Duration `yaml:"sweep_period"`
}

const (
	// sweepGraceMin applies only to the embedded store. It has a single writing process, so neither
	// clock skew nor a delayed SQL statement can race with a sweep.
	sweepGraceMin = time.Second
	sweepGraceMax = 30 * 24 * time.Hour
)

// validateSweep must run after validateStore, which sets c.target.
func (c *Config) validateSweep() error {
	var p validationErrors
	least := sweepGraceMin
	if c.target.IsSQL() {
		least = claim.SweepGrace // covers clock skew and delayed statements
	}
	p.between("sweep_grace", c.SweepGrace, least, sweepGraceMax)
	p.between("sweep_period", c.SweepPeriod, sweep.PeriodMin, sweep.PeriodMax)
	return errors.Join(p...)
}
