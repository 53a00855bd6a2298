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
	// The sweep grace is how long an expired record is kept before it is deleted. This short
	// minimum applies only to the embedded store. That store has a single writing process, so it
	// needs no margin for clock skew or delayed writes.
	sweepGraceMin = time.Second
	sweepGraceMax = 30 * 24 * time.Hour
)

// validateSweep must run after validateStore, which sets c.target.
func (c *Config) validateSweep() error {
	var p validationErrors
	least := sweepGraceMin
	if c.target.IsSQL() {
		least = claim.SweepGrace // a shared database needs a margin for clock skew and delayed writes
	}
	p.between("sweep_grace", c.SweepGrace, least, sweepGraceMax)
	p.between("sweep_period", c.SweepPeriod, sweep.PeriodMin, sweep.PeriodMax)
	return errors.Join(p...)
}
