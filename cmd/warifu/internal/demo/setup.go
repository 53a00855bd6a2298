package demo

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

const (
	label        = "demo" // marks the consumers that the demo may use
	reason       = "warifu dev --demo"
	typoConsumer = "inventroy"

	firstOrderDefault = 4711
	orderProbesMax    = 8
)

func (d *Demo) setUp(ctx context.Context) (err error) {
	admin := d.connect(d.config.AdminKey)
	for _, s := range []struct {
		into       *service
		name, note string
		policy     *warifuv1.ConsumerPolicy
	}{
		// The "inventory" consumer keeps the default policy, because the examples that `warifu dev`
		// prints also use it.
		{&d.inventory, "inventory", "Reserves stock for an order", &warifuv1.ConsumerPolicy{}},
		{&d.payments, "payments", "Charges the customer's card", &warifuv1.ConsumerPolicy{OnLeaseLoss: warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD}},
		{&d.shipping, "shipping", "Books a courier", &warifuv1.ConsumerPolicy{RedeliveryWindow: durationpb.New(4 * time.Hour), AttemptsMax: 5}},
	} {
		consumer, err := declare(ctx, admin, s.name, s.note, s.policy)
		if err != nil {
			return err
		}
		conn, err := d.key(ctx, admin, s.name+"-service", "claim")
		if err != nil {
			return err
		}
		*s.into = service{name: s.name, consumer: consumer, api: warifuv1connect.NewClaimServiceClient(conn)}
	}
	if d.operator, err = d.key(ctx, admin, "on-call", "claim", "read", "resolve"); err != nil {
		return err
	}
	typo, err := warifuv1connect.NewClaimServiceClient(admin).GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: typoConsumer})
	if err == nil && !typo.GetDeclared() { // the call fails if the tenant accepts only declared consumers
		d.typo = &service{name: "inventory-canary", consumer: typoConsumer, api: d.inventory.api}
	}
	d.firstOrder, err = d.unusedOrders(ctx, admin)
	return err
}

// declare finds or creates a consumer with the demo's label, and returns its name. If the user
// already has a consumer or records with the given name, it adds the prefix "demo-".
func declare(ctx context.Context, admin *connect.Client, name, note string, policy *warifuv1.ConsumerPolicy) (string, error) {
	tenants, claims := warifuv1connect.NewTenantAdminServiceClient(admin), warifuv1connect.NewClaimAdminServiceClient(admin)
	candidates := []string{name, "demo-" + name}
	for _, candidate := range candidates {
		found, err := tenants.GetConsumer(ctx, &warifuv1.GetConsumerRequest{Name: candidate})
		switch {
		case err == nil && slices.Contains(found.GetConsumer().GetLabels(), label):
			return candidate, nil
		case err == nil:
			continue
		case connect.CodeOf(err) != connect.CodeNotFound:
			return "", fmt.Errorf("read the consumer %q: %w", candidate, err)
		}
		records, err := claims.ListClaims(ctx, &warifuv1.ListClaimsRequest{Consumer: candidate, PageSize: 1})
		if err != nil {
			return "", fmt.Errorf("list the claims of %q: %w", candidate, err)
		}
		if len(records.GetClaims()) > 0 || records.GetNextPageToken() != "" {
			continue
		}
		if _, err := tenants.PutConsumer(ctx, &warifuv1.PutConsumerRequest{
			Name: candidate, Policy: policy, Note: note, Labels: []string{label}, Change: &warifuv1.Change{Reason: reason},
		}); err != nil {
			return "", fmt.Errorf("declare the consumer %q: %w", candidate, err)
		}
		return candidate, nil
	}
	return "", fmt.Errorf("the consumers %q and %q are in use; choose another --data or --store", candidates[0], candidates[1])
}

// key returns a connection with the named API key. It reuses the key of an earlier
// run if the server still accepts it.
func (d *Demo) key(ctx context.Context, admin *connect.Client, name string, scopes ...string) (*connect.Client, error) {
	path := filepath.Join(d.config.KeyDir, "demo-"+name+".key")
	secret, err := system.ReadSecretFile(path)
	if err == nil {
		conn := d.connect(secret)
		_, err = warifuv1connect.NewClaimServiceClient(conn).GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: typoConsumer})
		if connect.CodeOf(err) != connect.CodeUnauthenticated {
			return conn, nil
		}
		err = os.Remove(path)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	created, err := warifuv1connect.NewTenantAdminServiceClient(admin).CreateKey(ctx, &warifuv1.CreateKeyRequest{
		Scopes: scopes, Note: name, Environment: label, Change: &warifuv1.Change{Reason: reason},
	})
	if err != nil {
		return nil, fmt.Errorf("create the API key %q: %w", name, err)
	}
	// Another server that shares the directory may have saved its key first.
	if err := system.WriteSecretFile(path, created.GetSecret()); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return d.connect(created.GetSecret()), nil
}

// unusedOrders finds consecutive order numbers that have no records, one per scripted scenario, and
// returns the first. The scenarios then touch neither the user's claims nor an earlier demo's.
func (d *Demo) unusedOrders(ctx context.Context, admin *connect.Client) (int, error) {
	api := warifuv1connect.NewClaimServiceClient(admin)
	first := firstOrderDefault
	for range orderProbesMax {
		used := false
		for i := range scenarios {
			for _, s := range []service{d.inventory, d.payments, d.shipping} {
				found, err := api.Lookup(ctx, &warifuv1.LookupRequest{Consumer: s.consumer, EventId: orderID(first + i)})
				if err != nil {
					return 0, fmt.Errorf("look up %s: %w", orderID(first+i), err)
				}
				used = used || found.GetRecord().GetState() != warifuv1.State_STATE_ABSENT
			}
		}
		if !used {
			return first, nil
		}
		first = 10*(1000+rand.IntN(9000)) + 1
	}
	return 0, errors.New("found no unused event IDs; choose another --data or --store")
}
