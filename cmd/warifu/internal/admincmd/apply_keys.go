package admincmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/settingrisk"
	"github.com/warifu/warifu/server/tenant"
)

// declaredKey is an API key in the YAML file that `warifu apply` reads. The server generates IDs,
// so the file identifies a key by Name, which is stored in the key's note and survives rotation.
type declaredKey struct {
	Name           string    `yaml:"name"`
	Scopes         []string  `yaml:"scopes"`
	ConsumerPrefix string    `yaml:"consumer_prefix"`
	Expires        time.Time `yaml:"expires"` // zero means never
}

// checkKeys validates the keys and converts their scopes to lower case in place.
func checkKeys(errPrefix string, all []declaredKey) (errs []error) {
	seen := map[string]bool{}
	for i, k := range all {
		if err := checkName(k.Name, seen); err != nil {
			errs = append(errs, fmt.Errorf("%skeys[%d]: %w", errPrefix, i, err))
		} else if !tenant.ValidName(k.Name) {
			errs = append(errs, fmt.Errorf("%skeys[%d]: name %q must be 1-%d characters of [A-Za-z0-9._-]", errPrefix, i, k.Name, tenant.NameCharsMax))
		}
		if foldScopes(k.Scopes); !validTenantScopes(k.Scopes) {
			errs = append(errs, fmt.Errorf("%skey %q: scopes must be one or more of %s", errPrefix, k.Name, tenantScopes))
		}
		if p := k.ConsumerPrefix; p != "" && (!tenant.ValidConsumer(p) || slices.Contains(k.Scopes, "admin:tenant")) {
			errs = append(errs, fmt.Errorf("%skey %q: consumer_prefix must start a consumer's name, and an admin key cannot have one", errPrefix, k.Name))
		}
	}
	return errs
}

const tenantScopes = "claim, read, resolve, admin:tenant"

func validTenantScopes(names []string) bool {
	return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool {
		s, ok := tenant.ParseScope(name)
		return !ok || s == tenant.ScopeAdminPlatform
	})
}

// expiry returns Expires at the server's precision, or nil if the key never expires.
func (d *declaredKey) expiry() *timestamppb.Timestamp {
	if d.Expires.IsZero() {
		return nil
	}
	return timestamppb.New(d.Expires.Truncate(time.Microsecond))
}

// allows reports whether k has the declared name and permissions, and expires no later than
// declared. An earlier expiry is accepted because rotating a key leaves the old one valid for a
// limited time. A key that a rotation created is judged by the expiry that it descends from.
func (d *declaredKey) allows(k *warifuv1.Key) bool {
	ends := d.expiry() == nil || notAfter(k.GetExpiresAt(), d.Expires) || notAfter(k.GetFirstExpiresAt(), d.Expires)
	return ends && k.GetNote() == d.Name && k.GetConsumerPrefix() == d.ConsumerPrefix && scopeText(k.GetScopes()) == scopeText(d.Scopes)
}

func notAfter(t *timestamppb.Timestamp, limit time.Time) bool {
	return t != nil && !t.AsTime().After(limit)
}

// matches reports whether k has exactly the declared name, permissions and expiry, or is the latest
// rotation of such a key.
func (d *declaredKey) matches(k *warifuv1.Key) bool {
	declared := d.expiry().AsTime()
	renewed := k.GetFirstExpiresAt() != nil && k.GetRotatedAt() == nil && k.GetFirstExpiresAt().AsTime().Equal(declared)
	return d.allows(k) && (renewed || k.GetExpiresAt().AsTime().Equal(declared))
}

func scopeText(scopes []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(scopes))), ", ")
}

// compareKeys returns the steps that make a tenant's keys match the file. A key's permissions are
// immutable, so changing them creates a new key. The old key works until --prune revokes it.
func (a *applier) compareKeys(ctx context.Context, tenantName string, exists bool, wanted []declaredKey, prune bool) (steps []*step, err error) {
	var active []*warifuv1.Key
	if exists {
		if active, err = a.activeKeys(ctx, tenantName); err != nil {
			return nil, err
		}
	}
	for i := range wanted {
		switch d := &wanted[i]; {
		case slices.ContainsFunc(active, d.matches):
		case d.expiry() != nil && !d.Expires.After(a.sys.Now()):
			output.Row(a.sys.Stderr, fmt.Sprintf("key %s is skipped because its expiry, %s, has passed", d.Name, output.Time(d.expiry())))
		default:
			steps = append(steps, a.createKeyStep(tenantName, d, newestNamed(active, d.Name)))
		}
	}
	for _, k := range active {
		switch s := a.revokeKeyStep(tenantName, k); {
		case slices.ContainsFunc(wanted, func(d declaredKey) bool { return d.allows(k) }):
		case k.GetId() == a.client.KeyID:
			output.Row(a.sys.Stderr, s.name()+" does not match the file, but is kept because this command uses it")
		case prune:
			steps = append(steps, s)
		default:
			output.Row(a.sys.Stderr, s.name()+" does not match the file and is still active; pass --prune to revoke it")
		}
	}
	return steps, nil
}

// activeKeys returns the tenant's keys that are neither revoked nor expired.
func (a *applier) activeKeys(ctx context.Context, tenantName string) ([]*warifuv1.Key, error) {
	// Without a tenant name, the server uses the tenant of the caller's API key. A platform admin
	// key has no tenant, so the command would list and prune platform admin keys by mistake.
	// ListConsumers fails for such a caller, and is called only as a check.
	if tenantName == "" {
		if _, err := client.Call(ctx, &a.client, a.tenantAPI.ListConsumers, &warifuv1.ListConsumersRequest{PageSize: 1}); err != nil {
			return nil, err
		}
	}
	found, _, err := client.Collect(0, keyPages(ctx, &a.client, a.tenantAPI, tenantName), (*warifuv1.ListKeysResponse).GetKeys)
	return slices.DeleteFunc(found, func(k *warifuv1.Key) bool { return keyState(k, a.sys.Now()) != keyActive }), err
}

// newestNamed returns the latest of the keys with a name, or nil if there is none.
func newestNamed(keys []*warifuv1.Key, name string) (newest *warifuv1.Key) {
	for _, k := range keys {
		if k.GetNote() == name && (newest == nil || k.GetCreatedAt().AsTime().After(newest.GetCreatedAt().AsTime())) {
			newest = k
		}
	}
	return newest
}

// createKeyStep returns the step that creates a key. old is the key that it replaces, or nil.
func (a *applier) createKeyStep(tenantName string, d *declaredKey, old *warifuv1.Key) *step {
	s := &step{Action: stepCreate, Tenant: tenantName, Key: d.Name, changeID: uuid.New().String()}
	s.warnings = settingrisk.Key(old, &warifuv1.Key{Scopes: d.Scopes, ConsumerPrefix: d.ConsumerPrefix, ExpiresAt: d.expiry()})
	s.Fields = appendIfChanged(s.Fields, "scopes", "-", scopeText(d.Scopes))
	s.Fields = appendIfChanged(s.Fields, "consumer_prefix", "-", output.OrDash(d.ConsumerPrefix))
	s.Fields = appendIfChanged(s.Fields, "expires", output.Time(nil), output.Time(d.expiry()))
	create := bindRequest(a, s, a.tenantAPI.CreateKey, &warifuv1.CreateKeyRequest{
		Tenant: tenantName, Note: d.Name, Scopes: d.Scopes, ConsumerPrefix: d.ConsumerPrefix, ExpiresAt: d.expiry(),
	})
	s.send = func(ctx context.Context, c *warifuv1.Change) (*warifuv1.Consequence, error) {
		created, err := create(ctx, c)
		switch {
		case c.GetDryRun():
			return nil, err
		case err != nil:
			return nil, fmt.Errorf("%w\nthe key may have been created and its secret lost: if 'warifu keys list' shows a new key %s, "+
				"revoke it before you retry (with a platform admin key, pass --tenant)", err, d.Name)
		}
		return nil, a.saveSecret(ctx, s, created)
	}
	return s
}

// saveSecret writes a new key's secret to a file. If that fails, the secret is lost, so it revokes
// the key. The next `warifu apply` then creates a new key instead of keeping the unusable one.
func (a *applier) saveSecret(ctx context.Context, s *step, created *warifuv1.CreateKeyResponse) error {
	s.KeyID = created.GetKey().GetId()
	s.File = filepath.Join(a.keyDir, s.fileName(s.Key+"."+s.KeyID+".key"))
	err := system.WriteSecretFile(s.File, created.GetSecret())
	if err == nil {
		return nil
	}
	undo := a.revokeKeyStep(s.Tenant, created.GetKey())
	if _, failed := undo.send(ctx, a.changeOf(undo, false)); failed != nil {
		return errors.Join(err, fmt.Errorf("the key's secret is lost and revoking the key failed; revoke it before you retry: %w", failed))
	}
	return fmt.Errorf("%w; the new key was revoked", err)
}

func (a *applier) revokeKeyStep(tenantName string, k *warifuv1.Key) *step {
	s := &step{
		Action: stepDelete, Tenant: tenantName, Key: k.GetNote(), KeyID: k.GetId(), changeID: uuid.New().String(), version: k.GetVersion(),
		warnings: []string{"the key will be revoked, and servers will reject it within 5 s; last used: " + output.Time(k.GetLastUsedAt())},
	}
	setRequest(a, s, a.tenantAPI.RevokeKey, &warifuv1.RevokeKeyRequest{Tenant: tenantName, Id: k.GetId()})
	return s
}
