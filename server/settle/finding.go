package settle

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// KindPrefix is what the kinds of all findings about unprotected runs begin with.
const KindPrefix = "reconcile."

// findingKinds are the findings of the settlements that a person has to look at.
var findingKinds = [claim.Settlements]string{
	claim.RanTwice:    KindPrefix + "ran_twice",
	claim.RunConflict: KindPrefix + "conflict",
	claim.MayRunTwice: KindPrefix + "may_run_twice",
	claim.CannotTell:  KindPrefix + "cannot_tell",
	claim.RunUnknown:  KindPrefix + "unprotected_unknown",
}

// runDetails is what a finding says of one run.
type runDetails struct {
	Attempt  string `json:"attempt_id"`
	Ran      string `json:"ran_at"`
	Evidence string `json:"evidence"`
	State    string `json:"state"`             // of the record
	Other    string `json:"other,omitempty"`   // the record's attempt, where it is another
	Content  string `json:"content,omitempty"` // whether the digests of both agree, where there is a record
}

// RunFinding is the finding about one run, once and for all: its ID is the same
// whenever and wherever that run comes to that settlement. now is the store's.
func RunFinding(s claim.Settlement, run *claim.Run, ranAt claim.Time, rec *claim.Record, now claim.Time) registry.Finding {
	c := &run.Claim
	d := runDetails{
		Attempt: formatAttempt(c.Attempt), Ran: formatTime(ranAt), Evidence: "MAY_HAVE_RUN", State: rec.Effective(now).String(),
	}
	if run.Evidence == claim.Ran {
		d.Evidence = "RAN"
	}
	if rec.State != claim.Absent {
		d.Content = agreement(claim.Compare(rec.Digests, c.Digests))
		if rec.AttemptID != c.Attempt {
			d.Other = formatAttempt(rec.AttemptID)
		}
	}
	return registry.Finding{
		ID:     deriveID("run", c.Key.Tenant, findingKinds[s], c.Key.Consumer, c.Key.EventID, string(c.Attempt[:])),
		Tenant: c.Key.Tenant, Kind: findingKinds[s], State: registry.FindingOpen, Consumer: c.Key.Consumer, EventID: c.Key.EventID, Details: encode(d),
	}
}

func agreement(a claim.Agreement) string {
	switch a {
	case claim.Agree:
		return "AGREES"
	case claim.Differ:
		return "DIFFERS"
	case claim.NoCommon:
	}
	return "NO_COMMON_SCHEME"
}

// deriveID returns an ID that is the same for the same cause. Every part is
// preceded by its length, so that no two causes look alike.
func deriveID(namespace string, tenant claim.TenantID, parts ...string) (id registry.ID) {
	b := binary.BigEndian.AppendUint64([]byte("warifu/settle/"+namespace+"/"), uint64(tenant)) //nolint:gosec // its bits
	for _, p := range parts {
		b = append(binary.AppendUvarint(b, uint64(len(p))), p...)
	}
	sum := sha256.Sum256(b)
	copy(id[:], sum[:])
	return id
}

func formatAttempt(a claim.AttemptID) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", a[0:4], a[4:6], a[6:8], a[8:10], a[10:16])
}

func formatTime(t claim.Time) string { return t.Std().Format("2006-01-02T15:04:05.000000Z") }

// encode is for our own structs of texts and numbers, which are always JSON.
func encode(v any) json.RawMessage {
	b, err := json.Marshal(v)
	if err != nil {
		return nil
	}
	return b
}
