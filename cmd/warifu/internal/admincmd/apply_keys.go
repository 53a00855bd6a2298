package admincmd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
)

// declaredKey is an API key that there is to be. A file has nothing secret and no ID:
// the server makes both, and the name is the key's note, which rotations keep.
type declaredKey struct {
	Name           string    `yaml:"name"`
	Scopes         []string  `yaml:"scopes"`
	ConsumerPrefix string    `yaml:"consumer_prefix"`
	Expires        time.Time `yaml:"expires"` // zero: never
}

// checkKeys validates the keys and converts their scopes to lower case in place.
func checkKeys(of string, all []declaredKey) (faults []error) {
	seen := map[string]bool{}
	for i, k := range all {
		if err := checkName(k.Name, seen); err != nil {
			faults = append(faults, fmt.Errorf("%skeys[%d]: %w", of, i, err))
		} else if !tenant.ValidName(k.Name) {
			faults = append(faults, fmt.Errorf("%skeys[%d]: name %q must be 1-%d characters of [A-Za-z0-9._-]", of, i, k.Name, tenant.NameCharsMax))
		}
		foldScopes(k.Scopes)
		foreign := func(name string) bool {
			s, ok := tenant.ParseScope(name)
			return !ok || s == tenant.ScopeAdminPlatform
		}
		if len(k.Scopes) == 0 || slices.ContainsFunc(k.Scopes, foreign) {
			faults = append(faults, fmt.Errorf("%skey %q: scopes must be one or more of claim, read, resolve, admin:tenant", of, k.Name))
		}
	}
	return faults
}

// expiry is as exact as servers keep it; nil: never.
func (d *declaredKey) expiry() *timestamppb.Timestamp {
	if d.Expires.IsZero() {
		return nil
	}
	return timestamppb.New(d.Expires.Truncate(time.Microsecond))
}

// allows reports whether k has the declared name and rights and ends no later: so does
// the old key during the overlap of a rotation.
func (d *declaredKey) allows(k *warifuv1.Key) bool {
	ends := d.expiry() == nil || (k.GetExpiresAt() != nil && !k.GetExpiresAt().AsTime().After(d.Expires))
	return ends && k.GetNote() == d.Name && k.GetConsumerPrefix() == d.ConsumerPrefix && scopeText(k.GetScopes()) == scopeText(d.Scopes)
}

// is reports whether k is the declared key.
func (d *declaredKey) is(k *warifuv1.Key) bool {
	return d.allows(k) && k.GetExpiresAt().AsTime().Equal(d.expiry().AsTime())
}

func scopeText(scopes []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(scopes))), ", ")
}

// compareKeys returns what is to be done about a tenant's keys. Rights of a key never
// change: other rights are another key, and the old one works until it is pruned.
func (a *applier) compareKeys(ctx context.Context, of string, exists bool, wanted []declaredKey, prune bool) (todo []*step, err error) {
	var active []*warifuv1.Key
	if exists {
		if active, err = a.activeKeys(ctx, of); err != nil {
			return nil, err
		}
	}
	for i := range wanted {
		switch d := &wanted[i]; {
		case slices.ContainsFunc(active, d.is):
		case d.expiry() != nil && !d.Expires.After(a.sys.Now()):
			output.Row(a.sys.Stderr, fmt.Sprintf("key %s is skipped because its expiry, %s, has passed", d.Name, output.Time(d.expiry())))
		default:
			s := a.keyToMake(of, d)
			s.unrehearsed = !exists
			todo = append(todo, s)
		}
	}
	for _, k := range active {
		switch s := a.keyToRevoke(of, k); {
		case slices.ContainsFunc(wanted, func(d declaredKey) bool { return d.allows(k) }):
		case k.GetId() == a.client.KeyID:
			output.Row(a.sys.Stderr, s.name()+" does not match the file, but is kept because this command uses it")
		case prune:
			todo = append(todo, s)
		default:
			output.Row(a.sys.Stderr, s.name()+" does not match the file and is still active; pass --prune to revoke it")
		}
	}
	return todo, nil
}

// activeKeys are those of a tenant that work now.
func (a *applier) activeKeys(ctx context.Context, of string) ([]*warifuv1.Key, error) {
	// Without a tenant, a key of the platform would be shown the platform's keys, and a team's
	// file would make keys to all tenants. Only tenants have consumers, so this is refused then.
	if of == "" {
		if _, err := client.Call(ctx, &a.client, a.team.ListConsumers, &warifuv1.ListConsumersRequest{PageSize: 1}); err != nil {
			return nil, err
		}
	}
	found, _, err := client.Collect(0, keyPages(ctx, &a.client, a.team, of), (*warifuv1.ListKeysResponse).GetKeys)
	return slices.DeleteFunc(found, func(k *warifuv1.Key) bool { return keyState(k, a.sys.Now()) != keyActive }), err
}

func (a *applier) keyToMake(of string, d *declaredKey) *step {
	s := &step{Action: stepCreate, Tenant: of, Key: d.Name, id: uuid.NewString()}
	s.Fields = differ(s.Fields, "scopes", "-", scopeText(d.Scopes))
	s.Fields = differ(s.Fields, "consumer_prefix", "-", output.OrDash(d.ConsumerPrefix))
	s.Fields = differ(s.Fields, "expires", output.Time(nil), output.Time(d.expiry()))
	s.send = func(ctx context.Context, c *warifuv1.Change) (*warifuv1.Consequence, error) {
		made, err := client.Call(ctx, &a.client, a.team.CreateKey, &warifuv1.CreateKeyRequest{
			Tenant: of, Note: d.Name, Scopes: d.Scopes, ConsumerPrefix: d.ConsumerPrefix, ExpiresAt: d.expiry(), Change: c,
		})
		switch {
		case c.GetDryRun():
			return nil, err
		case err != nil:
			return nil, fmt.Errorf("%w\nthe key may have been created and its secret lost: if 'warifu keys list' shows a new key %s, "+
				"revoke it before you retry (with a platform admin key, pass --tenant)", err, d.Name)
		}
		return nil, a.keep(ctx, s, made)
	}
	return s
}

// keep writes a new key's text into a file of its own. Where that fails the key is
// revoked: the next run would take it for the declared one, and nobody has it.
func (a *applier) keep(ctx context.Context, s *step, made *warifuv1.CreateKeyResponse) error {
	s.KeyID = made.GetKey().GetId()
	name := s.Key + "." + s.KeyID + ".key"
	if s.Tenant != "" {
		name = s.Tenant + "." + name
	}
	s.File = filepath.Join(a.keys, filepath.Base(name))
	err := system.WriteSecretFile(s.File, made.GetSecret())
	if err == nil {
		return nil
	}
	undo := a.keyToRevoke(s.Tenant, made.GetKey())
	if _, failed := undo.send(ctx, a.changeOf(undo, false)); failed != nil {
		return errors.Join(err, fmt.Errorf("the key's secret is lost and revoking the key failed; revoke it before you retry: %w", failed))
	}
	return fmt.Errorf("%w; the new key was revoked", err)
}

func (a *applier) keyToRevoke(of string, k *warifuv1.Key) *step {
	return &step{
		Action: stepDelete, Tenant: of, Key: k.GetNote(), KeyID: k.GetId(), id: uuid.NewString(), version: k.GetVersion(),
		warnings: []string{"the key will be revoked, and servers will reject it within 5 s; last used: " + output.Time(k.GetLastUsedAt())},
		send: func(ctx context.Context, c *warifuv1.Change) (*warifuv1.Consequence, error) {
			_, err := client.Call(ctx, &a.client, a.team.RevokeKey, &warifuv1.RevokeKeyRequest{Tenant: of, Id: k.GetId(), Change: c})
			return nil, err
		},
	}
}

// roomForKeys refuses to begin where the text of a new key could not be kept.
func (a *applier) roomForKeys(todo []*step) error {
	switch {
	case !slices.ContainsFunc(todo, func(s *step) bool { return s.Action == stepCreate && s.Key != "" }):
		return nil
	case a.keys == "":
		return exit.Usagef("--keys is required: name a directory for the secrets of the new keys; nothing was changed")
	}
	return system.PrepareKeyDir(a.keys)
}
