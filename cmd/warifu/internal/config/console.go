package config

import (
	"errors"
	"fmt"
	"strings"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/console"
)

// consoleConfig is what is configured of the admin console.
type consoleConfig struct {
	Console       bool   `koanf:"console"`
	Docs          bool   `koanf:"docs"`
	PublicPath    string `koanf:"public_path"`
	PublicURL     string `koanf:"public_url"`
	OIDCIssuer    string `koanf:"oidc_issuer"`
	OIDCClient    string `koanf:"oidc_client_id"`
	OIDCSecret    string `koanf:"oidc_client_secret_file"`
	OIDCClaim     string `koanf:"oidc_claim"`
	OIDCScopes    string `koanf:"oidc_scopes"`
	OIDCGroupKeys string `koanf:"oidc_group_keys"`
}

var consoleSettings = []Setting{
	{"console", "true: serve the admin console at /console/", "true", "false"},
	{"docs", "true: serve the documents at /docs/, to everybody", "true", "true"},
	{"public_path", "what comes before all paths in the addresses that clients see, where something in front puts it there, such as /warifu", "", ""},
	{"public_url", "the server's address as browsers see it, without a path, such as https://warifu.example.com: where a sign-on provider sends them back to", "", ""},
	{"oidc_issuer", "console: the OpenID Connect provider that people sign on with; empty: with keys only", "", ""},
	{"oidc_client_id", "console: what the provider knows it by", "", ""},
	{"oidc_client_secret_file", "console: file with the secret that it shares with the provider", "", ""},
	{"oidc_claim", "console: the claim of ID tokens that has somebody's groups", "groups", "groups"},
	{"oidc_scopes", "console: what the provider is asked for besides openid, separated by blanks; some refuse a scope that they do not know", "email profile groups", "email profile groups"},
	{"oidc_group_keys", "console: groups and the IDs of the keys whose rights they have, as group=ID and separated by commas (a comma of a name is written \\,); the first that fits holds", "", ""},
}

// validateConsole checks what can be checked without files.
func (c *Config) validateConsole() error {
	if err := server.CheckPublicPath(c.PublicPath); err != nil {
		return fmt.Errorf("public_path: %w", err)
	}
	if c.OIDCIssuer == "" {
		if c.OIDCClient != "" || c.OIDCSecret != "" || c.OIDCGroupKeys != "" {
			return errors.New("oidc_issuer: is missing, and other settings of sign-on are there")
		}
		return nil
	}
	if !c.Console {
		return errors.New("oidc_issuer: is for the console, which is off")
	}
	if c.OIDCSecret == "" {
		return errors.New("oidc_client_secret_file: is missing")
	}
	_, err := groupKeys(c.OIDCGroupKeys)
	if err == nil {
		_, err = c.signOn("unread")
	}
	return err
}

// groupKeys reads who has the rights of which key.
func groupKeys(text string) (grants []console.Grant, err error) {
	for _, part := range splitCommas(text) {
		at := strings.LastIndex(part, "=") // groups of a directory are paths with equals signs
		if at < 1 || at == len(part)-1 {
			return nil, fmt.Errorf("oidc_group_keys: %q is not group=key ID", strings.TrimSpace(part))
		}
		grants = append(grants, console.Grant{Group: strings.TrimSpace(part[:at]), KeyID: strings.TrimSpace(part[at+1:])})
	}
	return grants, nil
}

// splitCommas splits at commas, but for those that follow a backslash: names of groups
// may have some.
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

// signOn is the sign-on with that secret; nil where there is none.
func (c *Config) signOn(secret string) (*console.SignOn, error) {
	if c.OIDCIssuer == "" {
		return nil, nil
	}
	grants, err := groupKeys(c.OIDCGroupKeys)
	if err != nil {
		return nil, err
	}
	s := &console.SignOn{Issuer: c.OIDCIssuer, ClientID: c.OIDCClient, ClientSecret: secret, URL: c.PublicURL, Claim: c.OIDCClaim, Scopes: strings.Fields(c.OIDCScopes), Grants: grants}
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
