package registry

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/warifu/warifu/storage/claim"
)

// The limits that every registry enforces.
const (
	NameCharsMax    = 128 // characters from [A-Za-z0-9._/-]
	KindCharsMax    = 64
	TextBytesMax    = 1024     // actor, action, target, note and the like
	DocumentMax     = 32 << 10 // bytes of one row, or of one audit entry
	ChangeRowsMax   = 200
	ChangeAuditMax  = 200
	ChangeBytesMax  = 1 << 20
	RaisesMax       = 32
	ScopesMax       = 16
	PageMax         = 500
	LeasesMax       = 1000
	LeaseCursorMax  = 4 << 10
	LeaseMin        = time.Second
	LeaseMax        = 24 * time.Hour
	SeenMax         = 1000
	SeenGrain       = time.Minute
	TenantIDMax     = 1<<53 - 1 // the largest integer that a JSON number holds exactly
	eventIDBytesMax = claim.EventIDBytesMax
)

func invalid(field, format string, args ...any) error {
	return &InvalidError{Field: field, Rule: fmt.Sprintf(format, args...)}
}

func checkName(field, name string) error {
	if name == "" || len(name) > NameCharsMax {
		return invalid(field, "has %d characters; it must have 1 to %d", len(name), NameCharsMax)
	}
	return checkChars(field, name)
}

func checkChars(field, name string) error {
	for i := range len(name) {
		c := name[i]
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '.' || c == '_' || c == '/' || c == '-' {
			continue
		}
		return invalid(field, "contains %q; only letters, digits, '.', '_', '/' and '-' are allowed", c)
	}
	return nil
}

func checkText(field, text string, bytesMax int) error {
	if len(text) > bytesMax {
		return invalid(field, "has %d bytes; the limit is %d", len(text), bytesMax)
	}
	if !utf8.ValidString(text) {
		return invalid(field, "is not valid UTF-8")
	}
	return nil
}

func checkKind(field, kind string) error {
	if len(kind) > KindCharsMax {
		return invalid(field, "has %d characters; the limit is %d", len(kind), KindCharsMax)
	}
	return checkName(field, kind)
}

func checkJSON(field string, doc json.RawMessage) error {
	if doc != nil && !json.Valid(doc) {
		return invalid(field, "is not valid JSON")
	}
	return nil
}

func checkTenant(field string, id, minID claim.TenantID) error {
	if id < minID || id > TenantIDMax {
		return invalid(field, "is %d; it must be between %d and %d", id, minID, int64(TenantIDMax))
	}
	return nil
}

// CheckLease validates the arguments of Registry.Lease.
func CheckLease(name, owner string, ttl time.Duration) error {
	if ttl < LeaseMin || ttl > LeaseMax {
		return invalid("lease.ttl", "is %v; it must be between %v and %v", ttl, LeaseMin, LeaseMax)
	}
	return cmp.Or(checkName("lease.name", name), checkName("lease.owner", owner))
}

// CheckLeaseName validates a lease name.
func CheckLeaseName(name string) error { return checkName("lease.name", name) }

// CheckCursor validates the arguments of Registry.SaveCursor.
func CheckCursor(name string, cursor []byte) error {
	if len(cursor) > LeaseCursorMax {
		return invalid("lease.cursor", "has %d bytes; the limit is %d", len(cursor), LeaseCursorMax)
	}
	return CheckLeaseName(name)
}

// IsKeyID reports whether id is a valid API key ID. Registry.Used treats other IDs as never used.
func IsKeyID(id string) bool { return checkName("key.id", id) == nil }

// CheckSeen validates the number of keys passed to Registry.Seen or Registry.Used.
func CheckSeen(n int) error {
	if n > SeenMax {
		return invalid("keys", "has %d entries; the limit is %d", n, SeenMax)
	}
	return nil
}
