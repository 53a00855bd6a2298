package consumer

import (
	"crypto/sha256"
	"fmt"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/delivery"
)

// The IDs of all bookkeeping events. sdk/vectors/README.md defines them, and the server exempts them from HOLD.

// markerID names the crash marker. A replay has its own: a worker that saw a replay's crash would take it
// for the last try of a message that someone has published again.
func markerID(eventID string, replay bool) string {
	id := fmt.Sprintf("warifu/crash/%x", sha256.Sum256([]byte(eventID)))
	if replay {
		return id + "/replay"
	}
	return id
}

// crashRecordNames is a stored format.
var crashRecordNames = map[delivery.CrashRecord]string{
	delivery.AloneRecord: "alone", delivery.ParkedRecord: "parked", delivery.WaitingRecord: "held",
	delivery.TriedRecord: "tried", delivery.DeadRecord: "dead",
}

// crashRecordID names a crash record. Each copy has its own TriedRecord. A worker that stops during an outage
// leaves an expired marker, which must count against neither a duplicate, which has another root, nor the
// copy that this worker parks, which has a later attempt.
func crashRecordID(eventID string, r delivery.CrashRecord, l lineage, parkedAtAttempt uint32) string {
	id := markerID(eventID, false) + "/" + crashRecordNames[r]
	if r == delivery.TriedRecord && l.generation > 0 {
		return fmt.Sprintf("%s%xx%d", id, l.root, parkedAtAttempt)
	}
	return id
}

func retryMarkerID(eventID string, number int) string {
	return fmt.Sprintf("warifu/retry/%x/%d", sha256.Sum256([]byte(eventID)), number)
}

func savedScheduleID(eventID string, attempt int) string {
	return fmt.Sprintf("warifu/retry/%x/after%d", sha256.Sum256([]byte(eventID)), attempt)
}

func sharedCompletionID(eventID string) string { return markerID(eventID, false) + "/done" }

// activeLeaseID has the form of a crash record, so that released servers exempt it from HOLD too.
func activeLeaseID(source string) string { return markerID(source, false) + "/active" }

// keyedSourceID names the record which says that a source has order keys.
func keyedSourceID(source string) string { return markerID(source, false) + "/keyed" }

// readRecordID names the start of a message's nth recorded read in a round. With n = 0, it names their end.
func readRecordID(source, position string, body []byte, round, n int) string {
	return fmt.Sprintf("%s/read%dx%d", markerID(fmt.Sprintf("%s\n%s\n%x", source, position, sha256.Sum256(body)), false), round, n)
}

// sourceDigests lets these events pass a policy that requires a digest.
func sourceDigests() []warifu.Digest {
	return []warifu.Digest{{Scheme: "warifu-lease/1", Value: []byte{1}}}
}

func reuseRecordID(unstampedDigest []byte) string {
	return fmt.Sprintf("warifu/reuse/%x", unstampedDigest)
}
