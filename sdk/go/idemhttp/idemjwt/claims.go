package idemjwt

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/internal/jsonptr"
)

// safeIntegerMax is the largest integer that no other JSON integer is rounded to.
const safeIntegerMax = 1<<53 - 1

// claim is one part of a principal.
type claim struct {
	name string
	path []string
}

// claims returns the parts of the principal. They are sorted, so that reordering Claims changes no
// event ID.
func (c *Config) claims() ([]claim, error) {
	switch {
	case c.Claims == nil:
		name := cmp.Or(c.Claim, "sub")
		return []claim{{name, []string{name}}}, nil
	case c.Claim != "":
		return nil, errors.New("set Claim or Claims, not both")
	}
	names := slices.Compact(slices.Sorted(slices.Values(c.Claims)))
	if len(names) == 0 || len(names) != len(c.Claims) || names[0] == "" {
		return nil, errors.New("list one or more different, non-empty names in Claims")
	}
	parts := make([]claim, len(names))
	for i, name := range names {
		parts[i] = claim{name, []string{name}}
		if strings.HasPrefix(name, "/") {
			var err error
			if parts[i].path, err = jsonptr.Parse(name); err != nil {
				return nil, fmt.Errorf("invalid Claims: %w", err)
			}
		}
	}
	return parts, nil
}

// principalOf encodes a caller as sdk/vectors/README.md defines. No header can contain a newline,
// so a principal that is read from one never equals this.
func principalOf(issuer string, parts []claim, payload map[string]any) (string, error) {
	encoded := []string{issuer}
	for _, part := range parts {
		value := part.text(payload)
		if value == "" {
			return "", &idem.ClaimError{Name: part.name}
		}
		encoded = append(encoded, part.name, value)
	}
	if len(parts) == 1 {
		return "jwt\n" + issuer + "\n" + encoded[2], nil
	}
	return "jwt-claims\n" + digest.Key(encoded...), nil // its own prefix, because one claim can hold any text
}

// text returns "" unless the claim's value can identify a caller.
func (c claim) text(value any) string {
	for _, name := range c.path {
		object, _ := value.(map[string]any)
		value = object[name]
	}
	if n, ok := value.(float64); ok && n == math.Trunc(n) && math.Abs(n) <= safeIntegerMax {
		return strconv.FormatInt(int64(n), 10)
	}
	text, _ := value.(string)
	return text
}
