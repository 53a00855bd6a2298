package overload

// Class is a call's priority under overload. Higher classes are admitted first, and the lowest is
// rejected first.
type Class uint8

// The classes, lowest first. Sweeps have no class, because they throttle themselves.
const (
	Console Class = iota // operator requests, which are easy to retry
	Read                 // lookups and policy reads
	Claim                // starts work; a rejection only delays it
	Finish               // completes, extends or releases work; a rejection may cause a duplicate
	// Classes is the number of classes.
	Classes = iota
)

// String returns the class as a metric label.
func (c Class) String() string {
	switch c {
	case Console:
		return "console"
	case Read:
		return "read"
	case Claim:
		return "claim"
	case Finish:
		return "finish"
	}
	return "unknown"
}

// unreserved returns the part of limit n that is open to every class, at least 1. The rest is
// reserved for Finish calls.
func unreserved(n int) int { return max(1, n-n/finishShare) }
