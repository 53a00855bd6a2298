package console

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/warifu/warifu/server/internal/addressgroup"
)

const (
	// personMax limits a user's name, in bytes. The name is the ID token's subject, at most 255
	// bytes (OpenID Connect Core 1.0, section 2), or an email address, at most 254 (RFC 5321,
	// section 4.5.3.1.3).
	personMax = 255
	// readableNameMax is in bytes, and lets a session fit in its note.
	readableNameMax = 80
)

// groupReport is what the provider said about a user's groups.
type groupReport int

const (
	groupsListed groupReport = iota
	groupsMissing
	// groupsOverage means that the provider put a reference in place of too many groups.
	groupsOverage
	groupsUnsupported
)

// oidcUser is a user as the provider describes them.
type oidcUser struct {
	person, name string
	// verified is set if person is a verified address.
	verified bool
	// groups includes the group that stands for the user's verified address.
	groups []string
	report groupReport
}

// claims are those of an ID token or a userinfo response.
type claims map[string]any

// userOf reads a user from claims whose signature and audience have been verified.
func userOf(c claims, subject, groupsClaim string, d dialect) (user oidcUser, err error) {
	if user.person, err = personOf(c, subject); err != nil {
		return user, err
	}
	user.verified = c.verifiedEmail() != ""
	if !user.verified {
		user.name = c.readableName(subject)
	}
	// A group that someone named after an address must not pass for that address.
	user.groups = slices.DeleteFunc(groupsOf(c.lookUp(groupsClaim)), addressgroup.Is)
	if address := c.verifiedEmail(); address != "" && (d != google || c.hostedByGoogle()) {
		user.groups = append(user.groups, addressgroup.Of(address))
	}
	user.report = c.groupReport(groupsClaim, d)
	return user, nil
}

// personOf names the user for the audit log: by verified email address, or else by subject.
func personOf(c claims, subject string) (string, error) {
	name := subject
	if email := c.verifiedEmail(); email != "" {
		name = email
	}
	if name == "" || len(name) > personMax || strings.ContainsFunc(name, unprintable) {
		return "", fmt.Errorf("%.300q is not a valid user name for the audit log", name)
	}
	return name, nil
}

func unprintable(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }

func (c claims) text(name string) string {
	s, _ := c[name].(string)
	return s
}

func (c claims) verifiedEmail() string {
	if c["email_verified"] != true {
		return ""
	}
	return c.text("email")
}

// hostedByGoogle reports whether Google controls the user's address. It verifies any other address
// only once, so a former employee's private account can still show a company address.
func (c claims) hostedByGoogle() bool {
	return c.text("hd") != "" || strings.HasSuffix(c.text("email"), "@gmail.com")
}

// readableName returns the first name that people would recognize. It drops the characters that
// could hide text or imitate the end of an actor in the audit log.
func (c claims) readableName(subject string) string {
	for _, source := range []string{"email", "preferred_username", "upn", "name"} {
		name := strings.Map(func(r rune) rune {
			if unprintable(r) || strings.ContainsRune(`()<>`, r) {
				return -1
			}
			return r
		}, c.text(source))
		name = strings.ToValidUTF8(name[:min(len(name), readableNameMax)], "")
		if name = strings.TrimSpace(name); name != "" && name != subject {
			return name
		}
	}
	return ""
}

// lookUp returns a claim, or nil. A name that no claim has is a path, such as realm_access.roles.
func (c claims) lookUp(name string) any {
	if value, ok := c[name]; ok {
		return value
	}
	first, rest, _ := strings.Cut(name, ".")
	if nested, ok := c[first].(map[string]any); ok {
		return claims(nested).lookUp(rest)
	}
	return nil
}

func (c claims) groupReport(groupsClaim string, d dialect) groupReport {
	references, _ := c["_claim_names"].(map[string]any)
	switch {
	case c.lookUp(groupsClaim) != nil:
		return groupsListed
	case references[groupsClaim] != nil, groupsClaim == claimGroups && c["hasgroups"] != nil:
		return groupsOverage
	case d == google:
		return groupsUnsupported
	}
	return groupsMissing
}

// withUserInfo adds the claims that the ID token lacks.
func (c claims) withUserInfo(info claims) claims {
	merged := maps.Clone(info)
	maps.Copy(merged, c)
	// The flag vouches only for the address beside it.
	if address := cmp.Or(c.verifiedEmail(), info.verifiedEmail()); address != "" {
		merged["email"], merged["email_verified"] = address, true
	} else {
		delete(merged, "email_verified")
	}
	return merged
}

func groupsOf(claim any) (groups []string) {
	switch x := claim.(type) {
	case string:
		return []string{x}
	case []any:
		for _, g := range x {
			if name, ok := g.(string); ok {
				groups = append(groups, name)
			}
		}
	}
	return groups
}

// refusal tells a user without access what the provider reported, and what can be done.
func (u *oidcUser) refusal(groupsClaim string) string {
	switch u.report {
	case groupsOverage:
		return "you are in so many groups that the sign-on provider sent none of them (Entra ID sends at most 200); " +
			"ask your administrator to send only the groups that are assigned to this application, or to use app roles"
	case groupsUnsupported:
		return "Google reports no groups, and your address has no access to this console; " +
			"ask your administrator to bind email:YOUR_ADDRESS, which must be a Google Workspace or Gmail address"
	case groupsMissing:
		return fmt.Sprintf("the sign-on provider reported no groups for you in the claim %q; "+
			"ask your administrator to add you to a group, or to make the provider send that claim", groupsClaim)
	case groupsListed:
	}
	return "none of your groups has access to this console; contact your administrator"
}
