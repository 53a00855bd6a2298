package storagetest

import (
	"bytes"
	"slices"

	"github.com/warifu/warifu/storage/claim"
)

// SameRecord reports whether two records are equal, treating nil and empty slices as the same. It
// lists the fields, because reflection is too slow for the suite's many comparisons.
func SameRecord(a, b claim.Record) bool {
	return a.Key == b.Key && a.Version == b.Version && a.State == b.State && a.Takeover == b.Takeover && a.Abandoned == b.Abandoned &&
		a.Attempt == b.Attempt && a.AttemptID == b.AttemptID && a.Fence == b.Fence && a.EventTime == b.EventTime &&
		a.ClaimedAt == b.ClaimedAt && a.GrantedAt == b.GrantedAt && a.LeaseUntil == b.LeaseUntil &&
		a.HoldUntil == b.HoldUntil && a.ExpiresAt == b.ExpiresAt && a.EndedAt == b.EndedAt && a.GraceUntil == b.GraceUntil && a.Policy == b.Policy &&
		slices.EqualFunc(a.Digests, b.Digests, sameDigest) && sameCompletion(a.Completion, b.Completion) &&
		bytes.Equal(a.History, b.History) && bytes.Equal(a.Progress, b.Progress) &&
		a.StepState == b.StepState && bytes.Equal(a.Steps, b.Steps) && bytes.Equal(a.StepResults, b.StepResults)
}

func sameDigest(a, b claim.Digest) bool { return a.Scheme == b.Scheme && bytes.Equal(a.Value, b.Value) }

func sameCompletion(a, b *claim.Completion) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Outcome == b.Outcome && a.Omitted == b.Omitted && a.ContentType == b.ContentType &&
		slices.Equal(a.Metadata, b.Metadata) && bytes.Equal(a.Body, b.Body) && a.Sum == b.Sum
}
