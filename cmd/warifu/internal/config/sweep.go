package config

import (
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage/claim"
)

// sweepConfig is what is configured of the deletion of expired records.
type sweepConfig struct {
	SweepGrace  time.Duration `koanf:"sweep_grace"`
	SweepPeriod time.Duration `koanf:"sweep_period"`
}

var sweepSettings = []Setting{
	{"sweep_grace", "how long expired records are kept at least; 1h or more, but embedded stores take 1s or more, for demonstrations", "1h", "1h"},
	{"sweep_period", "how long a part of the store is left alone once its expired records were deleted, 1s-1h", "30s", "30s"},
}

const (
	// sweepGraceMin is what an embedded store bears: one process writes it, by one
	// clock, and no statement of anybody is under way that began before a sweep.
	sweepGraceMin = time.Second
	sweepGraceMax = 30 * 24 * time.Hour
)

// validateSweep comes after validateStore, which finds the store.
func (c *Config) validateSweep() error {
	var faults []error
	least := sweepGraceMin
	if c.target.IsSQL() {
		least = claim.SweepGrace // clocks of several servers, and statements that are late
	}
	if c.SweepGrace < least || c.SweepGrace > sweepGraceMax {
		faults = append(faults, fmt.Errorf("sweep_grace: %v is not within %v-%v for this store", c.SweepGrace, least, sweepGraceMax))
	}
	if c.SweepPeriod < sweep.PeriodMin || c.SweepPeriod > sweep.PeriodMax {
		faults = append(faults, fmt.Errorf("sweep_period: %v is not within %v-%v", c.SweepPeriod, sweep.PeriodMin, sweep.PeriodMax))
	}
	return errors.Join(faults...)
}
