package wire

import (
	"crypto/rand"
	"encoding/hex"
	"strings"

	"github.com/warifu/warifu/storage/claim"
)

const attemptChars = 36

// attemptDigits holds the offset of each byte in a hyphenated UUID.
var attemptDigits = [16]int{0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34}

// parseAttempt parses a UUID with or without hyphens. It rejects the nil UUID.
func parseAttempt(s string) (id claim.AttemptID, ok bool) {
	hyphens := len(s) == attemptChars
	if hyphens && (s[8] != '-' || s[13] != '-' || s[18] != '-' || s[23] != '-') || !hyphens && len(s) != 2*len(id) {
		return id, false
	}
	for n := range id {
		at := 2 * n
		if hyphens {
			at = attemptDigits[n]
		}
		hi, lo := nibble[s[at]], nibble[s[at+1]]
		if hi|lo > 0xf {
			return claim.AttemptID{}, false
		}
		id[n] = hi<<4 | lo
	}
	return id, !id.IsZero()
}

// nibble maps hexadecimal digits to their value and all else to 0xff.
var nibble = func() (t [256]byte) {
	for i := range t {
		t[i] = 0xff
	}
	for v, c := range "0123456789abcdef" {
		t[c] = byte(v)
		t[strings.ToUpper(string(c))[0]] = byte(v)
	}
	return t
}()

// AttemptText formats an attempt ID as a lowercase, hyphenated UUID.
func AttemptText(id claim.AttemptID) string {
	var b [attemptChars]byte
	hex.Encode(b[0:8], id[0:4])
	hex.Encode(b[9:13], id[4:6])
	hex.Encode(b[14:18], id[6:8])
	hex.Encode(b[19:23], id[8:10])
	hex.Encode(b[24:36], id[10:16])
	b[8], b[13], b[18], b[23] = '-', '-', '-', '-'
	return string(b[:])
}

// newAttempt makes a random (version 4) UUID.
func newAttempt() (id claim.AttemptID) {
	_, _ = rand.Read(id[:]) // never returns an error
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}

// canonicalAttempt reports whether a valid attempt ID is already in AttemptText's format.
func canonicalAttempt(s string) bool {
	if len(s) != attemptChars {
		return false
	}
	for i := range len(s) {
		if 'A' <= s[i] && s[i] <= 'F' {
			return false
		}
	}
	return true
}
