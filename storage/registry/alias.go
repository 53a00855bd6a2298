package registry

import (
	"encoding/json"
	"strconv"
)

// PolicyOfAlias is the OnUnavailable of a row with AliasOf. It is stored as text, which releases
// without aliases cannot decode. After a rollback they therefore reject the alias's claims, and
// cannot overwrite the row with a separate consumer that would run completed events again.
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
