package config

import (
	"errors"
	"fmt"
	"strings"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/console"
)

// scopesAuto lets the console choose the scopes. An empty setting requests only openid.
const scopesAuto = "auto"

// consoleConfig holds the settings for the admin console and its single sign-on.
type consoleConfig struct {
	Console       bool   `yaml:"console"`
	Docs          bool   `yaml:"docs"`
	PublicPath    string `yaml:"public_path"`
	PublicURL     string `yaml:"public_url"`
	OIDCIssuer    string `yaml:"oidc_issuer"`
	OIDCClient    string `yaml:"oidc_client_id"`
	OIDCSecret    string `yaml:"oidc_client_secret_file"`
	OIDCClaim     string `yaml:"oidc_claim"`
	OIDCScopes    string `yaml:"oidc_scopes"`
	OIDCGroupKeys string `yaml:"oidc_group_keys"`
}

// validateConsole checks the settings without reading the OIDC client secret's file.
func (c *Config) validateConsole() error {
	if err := server.CheckPublicPath(c.PublicPath); err != nil {
		return fmt.Errorf("public_path: %w", err)
	}
	if c.OIDCIssuer == "" {
		if c.OIDCClient != "" || c.OIDCSecret != "" || c.OIDCGroupKeys != "" {
			return errors.New("oidc_issuer: is required when other oidc settings are set")
		}
		return nil
	}
	if !c.Console {
		return errors.New("oidc_issuer: requires console: true")
	}
	if c.OIDCSecret == "" {
		return errors.New("oidc_client_secret_file: is required when oidc_issuer is set")
	}
	_, err := c.signOn("unread")
	return err
}

// parseGroupKeys parses group=KEY_ID pairs. Each gives the members of an identity provider's group
// the permissions of an API key.
func parseGroupKeys(text string) (grants []console.Grant, err error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	for _, part := range splitCommas(text) {
		at := strings.LastIndex(part, "=") // LDAP group names contain "="
		if at < 1 || at == len(part)-1 {
			return nil, fmt.Errorf("oidc_group_keys: %q is not group=KEY_ID", strings.TrimSpace(part))
		}
		grants = append(grants, console.Grant{Group: strings.TrimSpace(part[:at]), KeyID: strings.TrimSpace(part[at+1:])})
	}
	return grants, nil
}

// splitCommas splits at commas. A backslash escapes a comma inside a group name.
func splitCommas(text string) (parts []string) {
	part := ""
	for rest := text; ; {
		before, after, found := strings.Cut(rest, ",")
		if kept, escaped := strings.CutSuffix(before, `\`); found && escaped {
			part, rest = part+kept+",", after
			continue
		}
		parts = append(parts, part+before)
		if !found {
			return parts
		}
		part, rest = "", after
	}
}

// signOn builds and validates the OpenID Connect settings. It returns nil if OIDC is off.
func (c *Config) signOn(secret string) (*console.SignOn, error) {
	if c.OIDCIssuer == "" {
		return nil, nil
	}
	grants, err := parseGroupKeys(c.OIDCGroupKeys)
	if err != nil {
		return nil, err
	}
	s := &console.SignOn{Issuer: c.OIDCIssuer, ClientID: c.OIDCClient, ClientSecret: secret, URL: c.PublicURL, Claim: c.OIDCClaim, Grants: grants}
	if c.OIDCScopes != scopesAuto {
		s.Scopes = strings.Fields(c.OIDCScopes)
	}
	if err := s.Validate(); err != nil {
		return nil, err
	}
	return s, nil
}

// ReadSignOn returns the console's OpenID Connect settings with the client secret,
// or nil if there are none.
func (c *Config) ReadSignOn() (*console.SignOn, error) {
	if c.OIDCIssuer == "" {
		return nil, nil
	}
	secret, err := system.ReadSecretFile(c.OIDCSecret)
	if err != nil {
		return nil, fmt.Errorf("oidc_client_secret_file: %w", err)
	}
	return c.signOn(secret)
}
