package warifu_test

import (
	"testing"
	"unicode/utf8"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/storage/claim"
)

func TestJournalLimitsAreThoseOfTheServer(t *testing.T) {
	t.Parallel()
	for field, want := range map[string]int{
		"consumer": claim.ConsumerCharsMax * utf8.UTFMax, "event ID": claim.EventIDBytesMax, "digests": claim.DigestsMax,
		"digest": claim.DigestBytesMax, "result": claim.ResultBytesMax, "content type": claim.ContentTypeMax * utf8.UTFMax,
		"metadata entries": claim.MetadataMax, "metadata": claim.MetadataBytesMax,
	} {
		if got := warifu.JournalLimits[field]; got != want {
			t.Errorf("%s: the journal's limit is %d, want %d", field, got, want)
		}
	}
}
