package runjournal_test

import (
	"testing"

	"github.com/warifu/warifu/sdk/go/internal/runjournal"
	"github.com/warifu/warifu/storage/claim"
)

func TestLimitsAreThoseOfTheServer(t *testing.T) {
	t.Parallel()
	if runjournal.ConsumerBytesMax < claim.ConsumerCharsMax {
		t.Errorf("the journal takes a consumer of %d bytes, want at least %d", runjournal.ConsumerBytesMax, claim.ConsumerCharsMax)
	}
	for field, limits := range map[string]struct{ journal, server int }{
		"event ID":         {runjournal.EventBytesMax, claim.EventIDBytesMax},
		"digests":          {runjournal.DigestsMax, claim.DigestsMax},
		"digest":           {runjournal.ValueBytesMax, claim.DigestBytesMax},
		"result":           {runjournal.BodyBytesMax, claim.ResultBytesMax},
		"content type":     {runjournal.TypeBytesMax, 4 * claim.ContentTypeMax},
		"metadata entries": {runjournal.MetadataMax, claim.MetadataMax},
		"metadata":         {runjournal.MetadataBytesMax, claim.MetadataBytesMax},
	} {
		if limits.journal != limits.server {
			t.Errorf("%s: the journal's limit is %d, want %d", field, limits.journal, limits.server)
		}
	}
}
