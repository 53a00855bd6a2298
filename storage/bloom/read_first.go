package bloom

import "sync/atomic"

// A read is cheaper than an insert that finds a record. It loses if it adds a statement for a few
// keys, or if it finds nothing and an insert must follow in another round trip.

// A batch with new keys is split only if its probable duplicates number at least splitKeysMin, and
// make up at least one in splitShareDivisor. On PostgreSQL, fewer do not repay the second statement.
const (
	splitKeysMin      = 16
	splitShareDivisor = 8
)

// readPays reports whether to read a batch's probable duplicates, assuming that all have records.
func readPays(duplicates, batch int) bool {
	return duplicates == batch || duplicates >= max(splitKeysMin, batch/splitShareDivisor)
}

const (
	// missCost is the number of right guesses that repay the round trip of a wrong one.
	missCost = 32
	// balanceMax limits how long a changed workload takes to show.
	balanceMax = 2 * missCost
)

// accuracy tracks whether the filter's probable duplicates have records. They do not if event IDs
// recur after their records were swept, or if claims are retried after failed inserts. The zero
// value trusts the filter.
type accuracy struct{ balance atomic.Int64 }

func (a *accuracy) trusted() bool { return a.balance.Load() >= 0 }

// record notes whether the guesses about one batch were all right. Concurrent calls may lose an
// update, which only delays a change of mind.
func (a *accuracy) record(right bool) {
	change := int64(-missCost)
	if right {
		change = 1
	}
	a.balance.Store(min(max(a.balance.Load()+change, -balanceMax), balanceMax))
}
