package wire

import (
	"strings"
	"testing"
	"unicode/utf8"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

const fuzzAttempt = "0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01"

// The validator must accept exactly the consumer names and event IDs that the API allows.
func FuzzKey(f *testing.F) {
	for _, seed := range []string{"", "order-7", "a\x00b", "\xff", strings.Repeat("é", 256), strings.Repeat("x", 513), "\u202e"} {
		f.Add("orders", seed)
		f.Add(seed, "e")
	}
	shop := shopTenant(f)
	f.Fuzz(func(t *testing.T, consumer, eventID string) {
		v := &Validator{Tenant: shop, Principal: &tenant.Principal{Tenant: shop}}
		key, err := v.Key(consumer, eventID)
		okConsumer := consumer != "" && len(consumer) <= claim.ConsumerCharsMax &&
			strings.Trim(consumer, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._/-") == ""
		okEvent := eventID != "" && len(eventID) <= claim.EventIDBytesMax && utf8.ValidString(eventID) && !strings.Contains(eventID, "\x00")
		// Trim checks only the ends, so check each rune as well.
		for _, c := range consumer {
			okConsumer = okConsumer && c < utf8.RuneSelf && nameRune(c)
		}
		if (err == nil) != (okConsumer && okEvent) {
			t.Fatalf("Key(%q, %q) = %v, want valid = %v", consumer, eventID, err, okConsumer && okEvent)
		}
		if err == nil && (key != claim.Key{Tenant: 1, Consumer: consumer, EventID: eventID}) {
			t.Fatalf("Key(%q, %q) = %v, want both unchanged under tenant 1", consumer, eventID, key)
		}
	})
}

func nameRune(c rune) bool {
	return strings.ContainsRune("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._/-", c)
}

// An accepted attempt ID must be nonzero and format as the same UUID.
func FuzzAttempt(f *testing.F) {
	for _, seed := range []string{"", fuzzAttempt, strings.ToUpper(fuzzAttempt), strings.ReplaceAll(fuzzAttempt, "-", ""), strings.Repeat("-", 36), strings.Repeat("0", 32)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		id, ok := parseAttempt(s)
		if !ok {
			return
		}
		text := AttemptText(id)
		if strings.ReplaceAll(strings.ToLower(s), "-", "") != strings.ReplaceAll(text, "-", "") || id.IsZero() {
			t.Fatalf("attempt ID %q formats as %q, want the same nonzero UUID", s, text)
		}
		if again, ok := parseAttempt(text); !ok || again != id {
			t.Fatalf("the formatted ID %q does not parse to the same value", text)
		}
	})
}

// Accepted digests must be within the limits, and none may be added or dropped.
func FuzzDigests(f *testing.F) {
	f.Add("jcs-sha256/order.v2", []byte{1}, "raw", []byte{2}, uint8(2))
	f.Add("a", []byte{}, "a", []byte{2}, uint8(9))
	shop := shopTenant(f)
	c, _, err := shop.Consumer("orders")
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, scheme string, value []byte, other string, otherValue []byte, n uint8) {
		var digests []*warifuv1.Digest
		for i := range int(n) {
			digests = append(digests, &warifuv1.Digest{Scheme: scheme, Value: value})
			scheme, value, other, otherValue = other, otherValue, scheme+string(rune('a'+i%26)), value
		}
		v, r, slab := &Validator{Tenant: shop, Principal: &tenant.Principal{Tenant: shop}, consumer: c}, &claim.Request{}, make([]claim.Digest, 0, claim.DigestsMax)
		if bad := v.digests(digests, r, &slab); bad != nil {
			if bad.Limit == "" || !strings.HasPrefix(bad.Field, "digests") {
				t.Fatalf("the error names no digest field or no limit: %v", bad)
			}
			return
		}
		if len(r.Digests) != len(digests) || len(digests) > claim.DigestsMax {
			t.Fatalf("%d digests became %d, want the same number, at most DigestsMax", len(digests), len(r.Digests))
		}
		seen := map[string]bool{}
		for _, d := range r.Digests {
			if seen[d.Scheme] || d.Scheme == "" || !utf8.ValidString(d.Scheme) || len(d.Value) == 0 || len(d.Value) > claim.DigestBytesMax {
				t.Fatalf("the invalid or repeated digest %v was accepted", d)
			}
			seen[d.Scheme] = true
		}
	})
}

func shopTenant(f *testing.F) *tenant.Tenant {
	f.Helper()
	table, err := tenant.NewTable([]tenant.Config{{ID: 1, Name: "shop", Consumers: []tenant.ConsumerConfig{{Name: "orders"}, {Name: "held", Hold: true}}}})
	if err != nil {
		f.Fatal(err)
	}
	shop, _ := table.Tenant("shop")
	return shop
}
