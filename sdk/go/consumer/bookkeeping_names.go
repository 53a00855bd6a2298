package consumer

import (
	"crypto/sha256"
	"fmt"

	warifu "github.com/warifu/warifu/sdk/go"
)

// The IDs of all bookkeeping events. sdk/vectors/README.md defines them, and the server exempts them from HOLD
// and leaves them out of lists.

// bookkeepingID has the form that servers recognize. Its prefix is that of release 0.2.0, whose workers share these records.
func bookkeepingID(subject, kind string) string {
	return fmt.Sprintf("warifu/crash/%x/%s", sha256.Sum256([]byte(subject)), kind)
}

func activeLeaseID(source string) string { return bookkeepingID(source, "active") }

// keyedSourceID names the record which says that a source has order keys.
func keyedSourceID(source string) string { return bookkeepingID(source, "keyed") }

// readRecordID names the start of a message's nth recorded read in a round. With n = 0, it names their end.
func readRecordID(source, position string, body []byte, round, n int) string {
	return bookkeepingID(fmt.Sprintf("%s\n%s\n%x", source, position, sha256.Sum256(body)), fmt.Sprintf("read%dx%d", round, n))
}

// sourceDigests lets these events pass a policy that requires a digest.
func sourceDigests() []warifu.Digest {
	return []warifu.Digest{{Scheme: "warifu-lease/1", Value: []byte{1}}}
}

func reuseRecordID(unstampedDigest []byte) string {
	return fmt.Sprintf("warifu/reuse/%x", unstampedDigest)
}
