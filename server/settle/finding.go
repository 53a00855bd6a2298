package settle

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// KindPrefix starts the kind of every finding about unprotected runs.
const KindPrefix = "reconcile."

// findingKinds maps the result of reconciling an unprotected run to the kind of finding that
// reports it. Results that need no operator have no entry.
var findingKinds = [claim.Settlements]string{
	claim.RanTwice:    KindPrefix + "ran_twice",
	claim.RunConflict: KindPrefix + "conflict",
	claim.MayRunTwice: KindPrefix + "may_run_twice",
	claim.CannotTell:  KindPrefix + "cannot_tell",
	claim.RunUnknown:  KindPrefix + "unprotected_unknown",
}

// runDetails is the JSON in the Details field of a finding about one unprotected run.
type runDetails struct {
	Attempt  string `json:"attempt_id"`
	Ran      string `json:"ran_at"`
	Evidence string `json:"evidence"`
	State    string `json:"state"`             // the stored record's state
	Other    string `json:"other,omitempty"`   // the record's attempt ID, if it differs from the run's
	Content  string `json:"content,omitempty"` // whether the run's digests match the record's
}

// RunFinding returns the finding for one unprotected run, given the current store time. Its ID
// depends only on the run and its reconciliation result s, so a repeated report adds no duplicate.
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

// deriveID hashes its arguments to an ID. Length prefixes keep the parts unambiguous.
func deriveID(namespace string, tenant claim.TenantID, parts ...string) (id registry.ID) {
	b := binary.BigEndian.AppendUint64([]byte("warifu/settle/"+namespace+"/"), uint64(tenant)) //nolint:gosec // only the bit pattern matters for the hash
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

// encode marshals a struct of strings and numbers, which cannot fail.
func encode(v any) json.RawMessage {
	b, err := json.Marshal(v)
	if err != nil {
		return nil
	}
	return b
}
