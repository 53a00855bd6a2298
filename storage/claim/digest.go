package claim

import "bytes"

// Digest is a hash of an event's content. Scheme names the method that computed it, and only
// digests of the same scheme can be compared. A claim may carry several, with different schemes.
type Digest struct {
	Scheme string
	Value  []byte
}

// Agreement is the result of comparing two digest sets.
type Agreement uint8

// The results of a comparison.
const (
	Agree    Agreement = iota // at least one common scheme, all equal; or neither side has any
	Differ                    // a common scheme differs
	NoCommon                  // no common scheme: the consumer's policy decides
)

// Compare compares two digest sets. They differ if any common scheme has different values.
func Compare(stored, given []Digest) Agreement {
	if len(stored) == 0 && len(given) == 0 {
		return Agree
	}
	common := false
	for i := range given {
		for j := range stored {
			if stored[j].Scheme != given[i].Scheme {
				continue
			}
			if !bytes.Equal(stored[j].Value, given[i].Value) {
				return Differ
			}
			common = true
		}
	}
	if common {
		return Agree
	}
	return NoCommon
}

// union returns the stored digests plus those given digests whose scheme is new, up to DigestsMax.
// A takeover stores the union if the sets agree. Clients can thus migrate to a new scheme by
// sending both the old and the new digest for one retention period.
func union(stored, given []Digest) []Digest {
	out := stored
	for i := range given {
		if !hasScheme(stored, given[i].Scheme) && len(out) < DigestsMax {
			out = append(out[:len(out):len(out)], given[i])
		}
	}
	return out
}

func hasScheme(ds []Digest, scheme string) bool {
	for i := range ds {
		if ds[i].Scheme == scheme {
			return true
		}
	}
	return false
}
