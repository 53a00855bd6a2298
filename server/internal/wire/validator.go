// Package wire validates claim requests, and converts between API messages and the types of
// storage/claim.
package wire

import (
	"context"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// ProtocolVersion is sent in the responses of ClaimService. Clients reject any other value.
const ProtocolVersion = 1

// Descriptions of field limits, for the validation errors of this package and of the RPC services.
var (
	LimitConsumer     = fmt.Sprintf("1-%d characters of [A-Za-z0-9._/-]", claim.ConsumerCharsMax)
	LimitPrefix       = fmt.Sprintf("at most %d bytes of UTF-8 without NUL, and used together with consumer", claim.EventIDBytesMax)
	LimitFence        = "the grant's fencing token, a positive integer"
	LimitEventID      = fmt.Sprintf("1-%d bytes of UTF-8 without NUL", claim.EventIDBytesMax)
	limitDigests      = fmt.Sprintf("at most %d digests", claim.DigestsMax)
	limitScheme       = fmt.Sprintf("1-%d characters without control characters", claim.SchemeCharsMax)
	limitDigestBytes  = fmt.Sprintf("1-%d bytes", claim.DigestBytesMax)
	limitLease        = window.Text(claim.LeaseMin) + "-" + window.Text(claim.LeaseMax)
	limitWait         = "0s-" + window.Text(claim.WaitMax)
	limitContentType  = fmt.Sprintf("at most %d characters without control characters", claim.ContentTypeMax)
	limitMetadata     = fmt.Sprintf("at most %d entries", claim.MetadataMax)
	limitMetadataSize = fmt.Sprintf("at most %d bytes of names and values in total", claim.MetadataBytesMax)
)

const (
	limitAttempt         = "a non-nil UUID (36 characters or 32 hexadecimal digits)"
	limitAttemptRequired = "a client-generated UUID, because this consumer's on_lease_loss is HOLD"
)

var errUnconfirmed = fault.New(warifuv1.Reason_REASON_STORE_UNAVAILABLE,
	"the store is unavailable, so this server cannot look up a consumer name that it has not seen before; nothing was applied")

// Validator validates and converts the messages of one call. It caches the last
// consumer it looked up, because most batches name only one.
type Validator struct {
	Tenant    *tenant.Tenant
	Principal *tenant.Principal
	// Now is when the call started.
	Now claim.Time
	// StoreTime is optional. If it is set, a request's timestamp is rejected as being in the future
	// only if it is ahead of both Now and store time.
	StoreTime storetime.Keeper
	// UndeclaredWindowMax limits the redelivery window that a claim can give a consumer that declares none.
	UndeclaredWindowMax time.Duration
	// PostGrant marks a call about an earlier grant, such as a completion. Such a call is accepted
	// even if the tenant requires declared consumers and this one is no longer declared. Rejecting
	// it would only make the event run again.
	PostGrant bool
	// Unconfirmed holds the undeclared names that may be aliases which this server has not loaded.
	Unconfirmed map[string]bool
	// Canceled means that the client left before those names were loaded, which is no store failure.
	Canceled bool

	name     string // as requested
	stored   string // differs from name if that is an alias
	consumer *tenant.Consumer
	declared bool
	basis    *claim.Basis
	lastGate *claim.Gate
	closed   map[claim.AttemptID]struct{} // attempts that asked to fail closed although their consumer fails open
	grants   grants
}

// Key validates a consumer and event ID, and selects that consumer's policy. The key has the
// consumer's stored name.
func (v *Validator) Key(consumer, eventID string) (claim.Key, *fault.Fault) {
	if v.consumer == nil || consumer != v.name {
		if !tenant.ValidConsumer(consumer) {
			return claim.Key{}, fault.Invalid("consumer", LimitConsumer)
		}
		if v.Unconfirmed[consumer] {
			if v.Canceled {
				return claim.Key{}, apierr.ForRead(context.Canceled)
			}
			return claim.Key{}, errUnconfirmed
		}
		if !v.Principal.Consumer(consumer) {
			return claim.Key{}, OtherConsumer(v.Principal)
		}
		name := consumer
		if stored, removed := v.Tenant.RemovedAlias(consumer); removed && v.PostGrant {
			// The grant's record is still the consumer's, but the alias no longer gives a key access to it.
			if name = stored; !v.Principal.Consumer(stored) {
				return claim.Key{}, OtherConsumer(v.Principal)
			}
		}
		c, declared, err := v.Tenant.Consumer(name)
		if err != nil && !v.PostGrant {
			return claim.Key{}, apierr.ForWrite(err)
		}
		if err != nil {
			c = v.Tenant.Fallback()
		}
		v.name, v.stored, v.consumer, v.declared = consumer, v.Tenant.StoredName(name), c, declared
		v.basis = v.Tenant.Basis(consumer)
	}
	if !ValidEventID(eventID) {
		return claim.Key{}, fault.Invalid("event_id", LimitEventID)
	}
	return claim.Key{Tenant: v.Tenant.ID, Consumer: v.stored, EventID: eventID}, nil
}

// OtherConsumer rejects a consumer that the API key may not access.
func OtherConsumer(p *tenant.Principal) *fault.Fault {
	return fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED, prefixRule(p))
}

// OtherConsumerFilter rejects a list filter that reaches beyond the API key's consumers.
func OtherConsumerFilter(p *tenant.Principal) *fault.Fault {
	return fault.InvalidBecause("consumer", prefixRule(p))
}

// CheckConsumerFilter validates an optional filter on one consumer.
func CheckConsumerFilter(consumer string, p *tenant.Principal) *fault.Fault {
	switch {
	case consumer == "":
		return nil
	case !tenant.ValidConsumer(consumer):
		return fault.Invalid("consumer", LimitConsumer)
	case !p.Consumer(consumer):
		return OtherConsumerFilter(p)
	}
	return nil
}

func prefixRule(p *tenant.Principal) string {
	return fmt.Sprintf("the API key can access only consumers whose names start with %q", p.ConsumerPrefix)
}

// Policy returns the policy of a consumer that Key has accepted.
func (v *Validator) Policy(consumer string) *tenant.Consumer {
	if consumer != v.stored {
		v.name, v.stored, v.basis = consumer, consumer, v.Tenant.Basis(consumer)
		v.consumer, v.declared, _ = v.Tenant.Consumer(consumer)
	}
	if v.consumer == nil { // a resend for a consumer that was deleted
		return v.Tenant.Fallback()
	}
	return v.consumer
}

func (v *Validator) markFailClosed(a claim.AttemptID) {
	if v.closed == nil {
		v.closed = map[claim.AttemptID]struct{}{}
	}
	v.closed[a] = struct{}{}
}

// FailsClosed reports whether the attempt's request asked for FAIL_CLOSED
// although its consumer is FAIL_OPEN.
func (v *Validator) FailsClosed(a claim.AttemptID) bool {
	_, closed := v.closed[a]
	return closed
}

// ValidEventID reports whether s is 1 to claim.EventIDBytesMax bytes of UTF-8
// without NUL.
func ValidEventID(s string) bool {
	return s != "" && len(s) <= claim.EventIDBytesMax && strings.IndexByte(s, 0) < 0 && utf8.ValidString(s)
}

// lease validates a lease against the global limits, or returns the consumer's default.
func (v *Validator) lease(d *durationpb.Duration) (time.Duration, *fault.Fault) {
	if d == nil {
		return v.consumer.LeaseDefault, nil
	}
	lease, ok := ParseDuration(d)
	if !ok || lease < claim.LeaseMin || lease > claim.LeaseMax {
		return 0, fault.Invalid("lease", limitLease)
	}
	return lease, nil
}

// ParseDuration converts d. It returns false if d is malformed or overflows.
func ParseDuration(d *durationpb.Duration) (time.Duration, bool) {
	if d.CheckValid() != nil {
		return 0, false
	}
	out := d.AsDuration()
	return out, out/time.Second == time.Duration(d.GetSeconds())
}

// plainText reports whether s is UTF-8 of at most charsMax characters without control characters,
// and so is safe in headers and logs.
func plainText(s string, charsMax int) bool {
	if len(s) > charsMax*utf8.UTFMax || !utf8.ValidString(s) || utf8.RuneCountInString(s) > charsMax {
		return false
	}
	for i := range len(s) {
		if s[i] < ' ' || s[i] == 0x7f {
			return false
		}
	}
	return true
}
