package tenant

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"
	"time"
)

// Key is the stored form of an API key. It holds only a hash of the secret.
type Key struct {
	// ID is 1-64 characters of [A-Za-z0-9.-], unique across tenants.
	ID string
	// SecretSHA256 is the SHA-256 of the secret's text. The secret has 256
	// random bits, so no slow hash is needed.
	SecretSHA256 [sha256.Size]byte
	// Scopes defaults to ScopeDefault. A tenant's key cannot have ScopeAdminPlatform.
	Scopes Scope
	// Revoked keys are rejected with the same error as unknown ones.
	Revoked bool
	// ExpiresAt is zero if the key never expires.
	ExpiresAt time.Time
}

// A key has the form wf_<environment>_<key ID>_<secret>_<checksum>. The prefix helps secret
// scanners, and the checksum catches typos without a lookup.
const (
	keyPrefix   = "wf_"
	envCharsMax = 16
	idBytes     = 10 // 16 characters in base32
	secretBytes = 32 // 52 characters in base32
	secretChars = 52
	crcChars    = 8
)

var keyText = base32.NewEncoding("0123456789abcdefghjkmnpqrstvwxyz").WithPadding(base32.NoPadding)

// NewKey generates an API key and returns its plaintext and its stored form. env is a label such as
// "dev" or "live". If it fails ValidEnv, "key" is used instead.
func NewKey(env string) (plaintext string, key Key) {
	if !ValidEnv(env) {
		env = "key"
	}
	var id [idBytes]byte
	var secret [secretBytes]byte
	// crypto/rand never returns an error.
	_, _ = rand.Read(id[:])
	_, _ = rand.Read(secret[:])
	text := keyText.EncodeToString(secret[:])
	key = Key{ID: keyText.EncodeToString(id[:]), SecretSHA256: sha256.Sum256([]byte(text))}
	body := keyPrefix + env + "_" + key.ID + "_" + text
	return body + "_" + checksum(body), key
}

// ParseKey splits an API key and checks its format and checksum, but not whether it exists. It does
// not allocate.
func ParseKey(s string) (id, secret string, ok bool) {
	rest, found := strings.CutPrefix(s, keyPrefix)
	if !found || len(s) > len(keyPrefix)+envCharsMax+NameCharsMax+secretChars+crcChars+3 {
		return "", "", false
	}
	env, rest, found1 := strings.Cut(rest, "_")
	id, rest, found2 := strings.Cut(rest, "_")
	secret, sum, found3 := strings.Cut(rest, "_")
	if !found1 || !found2 || !found3 || !ValidEnv(env) || !validKeyID(id) || !validSecret(secret) {
		return "", "", false
	}
	if !checksumIs(s[:len(s)-len(sum)-1], sum) {
		return "", "", false
	}
	return id, secret, true
}

func (k *Key) validate() []error {
	var errs []error
	if !validKeyID(k.ID) {
		errs = append(errs, fmt.Errorf("key ID must be 1-%d characters of [A-Za-z0-9.-]", NameCharsMax))
	}
	if k.SecretSHA256 == [sha256.Size]byte{} {
		errs = append(errs, errors.New("the SHA-256 of the secret is missing"))
	}
	if k.Scopes&^scopesKnown != 0 {
		errs = append(errs, fmt.Errorf("scopes %#x are unknown", k.Scopes&^scopesKnown))
	}
	if k.Scopes.Has(ScopeAdminPlatform) {
		errs = append(errs, errPlatformScope)
	}
	return errs
}

var errPlatformScope = errors.New("a tenant's key cannot have the admin:platform scope")

func checksum(body string) string { return fmt.Sprintf("%08x", crc(body)) }

// crc is crc32.ChecksumIEEE of a string, without the copy to the heap that the
// conversion to bytes would cost every request.
func crc(s string) uint32 {
	sum := ^uint32(0)
	for i := range len(s) {
		sum = crc32.IEEETable[sum&0xff^uint32(s[i])] ^ sum>>8
	}
	return ^sum
}

// checksumIs reports whether checksum(body) == sum, without allocating.
func checksumIs(body, sum string) bool {
	if len(sum) != crcChars {
		return false
	}
	const digits = "0123456789abcdef"
	for i, rest := crcChars-1, crc(body); i >= 0; i, rest = i-1, rest>>4 {
		if sum[i] != digits[rest&0xf] {
			return false
		}
	}
	return true
}

// ValidEnv reports whether s is 1-16 characters of [a-z0-9].
func ValidEnv(s string) bool {
	if s == "" || len(s) > envCharsMax {
		return false
	}
	for i := range len(s) {
		if c := s[i]; (c < 'a' || c > 'z') && (c < '0' || c > '9') {
			return false
		}
	}
	return true
}

// validKeyID excludes "_", which separates the parts of a key.
func validKeyID(s string) bool { return ValidName(s) && !strings.Contains(s, "_") }

func validSecret(s string) bool {
	if len(s) != secretChars {
		return false
	}
	for i := range len(s) {
		if !nameChar(s[i]) {
			return false
		}
	}
	return true
}
