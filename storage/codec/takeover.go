package codec

import "github.com/warifu/warifu/storage/claim"

// abandonedBit shares the stored takeover value, so that it needs no column of its own.
const abandonedBit = 4

// Takeover returns the stored form of r.Takeover and r.Abandoned.
func Takeover(r *claim.Record) uint8 {
	if r.Abandoned {
		return uint8(r.Takeover) | abandonedBit
	}
	return uint8(r.Takeover)
}

// SetTakeover is the inverse of Takeover.
func SetTakeover(r *claim.Record, stored uint8) {
	r.Takeover, r.Abandoned = claim.Takeover(stored&^abandonedBit), stored&abandonedBit != 0
}
