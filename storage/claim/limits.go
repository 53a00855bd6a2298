package claim

import "time"

// The API's limits. The server rejects a request that exceeds one before it calls the store, and
// reports the field and the limit.
const (
	EventIDBytesMax   = 512
	ConsumerCharsMax  = 128
	DigestsMax        = 8
	SchemeCharsMax    = 64
	DigestBytesMax    = 64
	ContentTypeMax    = 255
	MetadataMax       = 16
	MetadataBytesMax  = 4 << 10
	ResultBytesMax    = 512 << 10 // hard cap; consumers have 256 KiB by default
	NoteBytesMax      = 128
	StepsMax          = 100
	StepNameBytesMax  = 128
	BatchItemsMax     = 500
	BatchBytesMax     = 1 << 20
	ReplyBodyBytesMax = 1 << 20

	LeaseMin  = time.Second
	LeaseMax  = 24 * time.Hour
	WindowMin = time.Second
	WindowMax = 400 * 24 * time.Hour
	WaitMax   = 30 * time.Second

	// HoldMaxUnlimited is the Policy.HoldMax of a grant that may be extended indefinitely. It is far
	// below the 292 years at which a Duration overflows, so stores need no special case for it.
	HoldMaxUnlimited = 10 * 365 * 24 * time.Hour

	// SkewMax bounds how far event times may be ahead of the store's clock.
	SkewMax = 5 * time.Minute
	// SweepGrace is how long expired records are kept before they may be deleted. It exceeds the
	// tolerated clock error plus the longest delay of a database statement, so no delayed request
	// can still regard a deleted record as unexpired.
	SweepGrace = time.Hour
)

// Defaults for a consumer without a declared policy.
const (
	LeaseDefault       = 30 * time.Second
	HoldMaxDefault     = 24 * time.Hour
	WindowDefault      = 24 * time.Hour
	RetentionDefault   = 48 * time.Hour
	ResultBytesDefault = 256 << 10
)

// DefaultPolicy returns the policy of a consumer that has not declared one.
func DefaultPolicy() Policy {
	return Policy{
		Window: WindowDefault, Retention: RetentionDefault,
		HoldMax: HoldMaxDefault, ResultBytesMax: ResultBytesDefault,
	}
}
