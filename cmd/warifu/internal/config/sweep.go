package config

import (
	"errors"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage/claim"
)

// sweepConfig is what is configured of the deletion of expired records.
type sweepConfig struct {
	SweepGrace  time.Duration `yaml:"sweep_grace"`
	SweepPeriod time.Duration `yaml:"sweep_period"`
}

const (
	// sweepGraceMin is what an embedded store bears: one process writes it, by one
	// clock, and no statement of anybody is under way that began before a sweep.
	sweepGraceMin = time.Second
	sweepGraceMax = 30 * 24 * time.Hour
)

// validateSweep comes after validateStore, which finds the store.
func (c *Config) validateSweep() error {
	var p problems
	least := sweepGraceMin
	if c.target.IsSQL() {
		least = claim.SweepGrace // clocks of several servers, and statements that are late
	}
	p.between("sweep_grace", c.SweepGrace, least, sweepGraceMax)
	p.between("sweep_period", c.SweepPeriod, sweep.PeriodMin, sweep.PeriodMax)
	return errors.Join(p...)
}
