package reliability_test

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// This file draws the random fault schedules of the nemesis test, which runs servers on a primary
// and a standby database. The registry is the part of the database that holds consumers and API keys.
// "The next name" is the name that the round's rename gives to the consumer.

// action is one thing that the nemesis does.
type action string

const (
	startLag       action = "stop replication"
	lossyFailover  action = "promote the lagging standby"
	acceptLoss     action = "accept the loss"
	syncFailover   action = "crash the primary of a synchronous standby"
	switchover     action = "stop the primary and promote the standby"
	pauseServer    action = "pause a server"
	resumeServer   action = "resume the server"
	lockTable      action = "lock the table"
	lockRows       action = "lock the rows"
	endLock        action = "end the lock"
	declareName    action = "declare the next name"
	deleteName     action = "delete the next name"
	renameConsumer action = "rename the consumer"
	revokeKey      action = "revoke a key"
	changeRegistry action = "change the registry"
	noFailover     action = ""
)

// step is an action and its time in a round. A slow action delays all later ones.
type step struct {
	at     time.Duration
	action action
}

// schedule is one round of overlapping faults. It has at most one fault of each kind, and ends them all.
type schedule []step

// drawSchedules deals failovers from a shuffled list, so that even a short run has each kind.
func drawSchedules(rng *rand.Rand, rounds int) (all []schedule) {
	for len(all) < rounds {
		lossless := []action{syncFailover, switchover}[rng.IntN(2)]
		failovers := []action{lossyFailover, lossyFailover, lossless, noFailover}
		for _, i := range rng.Perm(len(failovers)) {
			all = append(all, drawSchedule(rng, failovers[i]))
		}
	}
	return all[:rounds]
}

// drawSchedule adds a random pause, lock, rename and key revocation around the given failover.
func drawSchedule(rng *rand.Rand, failover action) schedule {
	var s schedule
	// add appends an action between least and most seconds after from, and returns its time.
	add := func(a action, from time.Duration, least, most float64) time.Duration {
		at := from + randomSeconds(rng, least, most)
		s = append(s, step{at, a})
		return at
	}
	var promotion time.Duration
	switch failover {
	case noFailover:
	case lossyFailover:
		lag := add(startLag, 0, 1.5, 2.5)
		for range 6 + rng.IntN(6) {
			add(changeRegistry, lag, 0, 0.5)
		}
		promotion = add(lossyFailover, lag, 2, 3)
		add(acceptLoss, promotion, 0.2, 2)
	default:
		promotion = add(failover, 0, 1.5, 6)
	}
	switch chance := rng.Float64(); {
	case chance < 0.4 && failover != noFailover: // a server misses the whole failover
		add(pauseServer, promotion, -0.5, 0)
		add(resumeServer, promotion, 1, 4)
	case chance < 0.8:
		paused := add(pauseServer, 0, 2, 5)
		add(resumeServer, paused, 1, 3.5)
	}
	// A failover ends a lock early, so locks are more likely without one.
	var locked, unlocked time.Duration
	if failover == noFailover || rng.Float64() < 0.3 {
		locked = add([]action{lockTable, lockTable, lockTable, lockRows}[rng.IntN(4)], 0, 1.5, 4)
		unlocked = add(endLock, locked, 3.5, 5)
	}
	if rng.Float64() < 0.6 {
		renamed := randomSeconds(rng, 1.5, 6)
		if locked <= renamed && renamed <= unlocked {
			renamed = unlocked // a rename reads the claims table, and would only time out
		}
		if rng.IntN(2) == 0 {
			add(declareName, 0, 0, 0.5)
			add(deleteName, renamed, 0, 0)
		}
		add(renameConsumer, renamed, 0, 0)
	}
	if rng.Float64() < 0.8 {
		add(revokeKey, 0, 2, 7)
	}
	slices.SortStableFunc(s, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	return s
}

// randomSeconds draws a duration between least and most seconds.
func randomSeconds(rng *rand.Rand, least, most float64) time.Duration {
	return time.Duration((least + rng.Float64()*(most-least)) * float64(time.Second))
}
