package registry

import (
	"encoding/json"
	"errors"
	"strconv"

	"github.com/warifu/warifu/storage/claim"
)

// ErrHasRecords means that Apply changed nothing, because a name that would become an alias has claim
// records, which the alias would hide. A driver orders that check with concurrent inserts. An insert
// that comes second fails with storage.ErrOutdated, unless its claim.Basis knows the alias.
var ErrHasRecords = errors.New("the name has records, which an alias would hide")

// AliasChange says that a name now stands for the consumer AliasOf, or for itself if that is empty.
type AliasChange struct {
	Tenant        claim.TenantID
	Name, AliasOf string
}

// AliasChanges returns the names whose meaning the rows from Prepared.Plan change.
func AliasChanges(next []Next) (changes []AliasChange) {
	for i := range next {
		n := &next[i]
		if to := aliasOf(&n.Stored); to != aliasOf(n.Old) {
			tenant, name, _ := n.Ref.Parts()
			changes = append(changes, AliasChange{Tenant: tenant, Name: name, AliasOf: to})
		}
	}
	return changes
}

// aliasOf returns "" unless s is the readable row of an alias. s may be nil.
func aliasOf(s *Stored) string {
	var c Consumer
	if s == nil || s.Ref.Kind != KindConsumer || json.Unmarshal(s.Doc, &c) != nil {
		return ""
	}
	return c.AliasOf
}

// PolicyOfAlias is the OnUnavailable of a row with AliasOf. Its stored form is policyOfAliasJSON.
const PolicyOfAlias OnUnavailable = 255

const policyOfAliasJSON = `"alias"`

// MarshalJSON implements json.Marshaler.
func (o OnUnavailable) MarshalJSON() ([]byte, error) {
	if o == PolicyOfAlias {
		return []byte(policyOfAliasJSON), nil
	}
	return strconv.AppendUint(nil, uint64(o), 10), nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (o *OnUnavailable) UnmarshalJSON(doc []byte) error {
	if string(doc) == policyOfAliasJSON {
		*o = PolicyOfAlias
		return nil
	}
	return json.Unmarshal(doc, (*uint8)(o))
}
