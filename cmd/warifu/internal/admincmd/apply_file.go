package admincmd

import (
	"errors"
	"fmt"
	"slices"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/storage/registry"
)

// declaration is the YAML file that `warifu apply` reads and `warifu export` writes.
type declaration struct {
	Tenants []declaredTenant `yaml:"tenants"`
	// The top-level lists belong to the API key's tenant, or to --tenant.
	declaredLists `yaml:",inline"`
}

// declaredLists holds a tenant's desired consumers, keys and groups. A nil list was omitted from the file
// and changes nothing, whereas an empty list lets --prune remove every entry.
type declaredLists struct {
	Consumers []declaredConsumer `yaml:"consumers"`
	Keys      []declaredKey      `yaml:"keys"`
	Groups    []declaredGroup    `yaml:"groups"`
	Webhook   *declaredWebhook   `yaml:"webhook"`
}

// declaredTenant shares its field names with the server's configuration file where possible.
type declaredTenant struct {
	Name   string         `yaml:"name"`
	Strict bool           `yaml:"strict"`
	Note   string         `yaml:"note"`
	Quotas declaredQuotas `yaml:"quotas"`

	declaredLists `yaml:",inline"`
}

type declaredQuotas struct {
	RequestsPerSecond int64 `yaml:"requests_per_second"`
	ItemsPerSecond    int64 `yaml:"items_per_second"`
	LiveLeasesMax     int64 `yaml:"live_leases_max"`
	RetainedKeysMax   int64 `yaml:"retained_keys_max"`
	StoredBytesMax    int64 `yaml:"stored_bytes_max" unit:"bytes"`
	InDoubtMax        int64 `yaml:"in_doubt_max"`
}

func (q declaredQuotas) message() *warifuv1.Quotas {
	return &warifuv1.Quotas{
		RequestsPerSecond: q.RequestsPerSecond, ItemsPerSecond: q.ItemsPerSecond, LiveLeasesMax: q.LiveLeasesMax,
		RetainedKeysMax: q.RetainedKeysMax, StoredBytesMax: q.StoredBytesMax, InDoubtMax: q.InDoubtMax,
	}
}

func declaredQuotasOf(q *warifuv1.Quotas) declaredQuotas {
	return declaredQuotas{
		RequestsPerSecond: q.GetRequestsPerSecond(), ItemsPerSecond: q.GetItemsPerSecond(), LiveLeasesMax: q.GetLiveLeasesMax(),
		RetainedKeysMax: q.GetRetainedKeysMax(), StoredBytesMax: q.GetStoredBytesMax(), InDoubtMax: q.GetInDoubtMax(),
	}
}

type declaredConsumer struct {
	Name    string         `yaml:"name"`
	Aliases []string       `yaml:"aliases"`
	Note    string         `yaml:"note"`
	Labels  []string       `yaml:"labels"`
	Policy  declaredPolicy `yaml:",inline"`
}

const declarationBytesMax = 4 << 20

// readDeclaration reads and validates a file, and reports all validation errors together.
func readDeclaration(sys *system.System, path string) (*declaration, error) {
	var text []byte
	var err error
	if path == "-" {
		text, err = input.Read(sys.Stdin, declarationBytesMax)
	} else {
		text, err = input.ReadFile(path, declarationBytesMax)
	}
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("--file: %w", err))
	}
	wanted, err := parseDeclaration(text)
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("--file: %w", err))
	}
	return wanted, nil
}

func parseDeclaration(text []byte) (*declaration, error) {
	d := &declaration{}
	if err := input.YAML(text, d); err != nil {
		return nil, err
	}
	return d, d.check()
}

func (d *declaration) check() error {
	var errs []error
	if d.Tenants == nil && d.Consumers == nil && d.Keys == nil && d.Groups == nil && d.Webhook == nil {
		errs = append(errs, errors.New("the file declares no tenants, consumers or keys"))
	}
	seen := map[string]bool{}
	for i := range d.Tenants {
		t := &d.Tenants[i]
		if err := checkName(t.Name, seen); err != nil {
			errs = append(errs, fmt.Errorf("tenants[%d]: %w", i, err))
		}
		errs = append(errs, t.validate(fmt.Sprintf("tenant %q: ", t.Name))...)
	}
	return errors.Join(append(errs, d.validate("")...)...)
}

func checkName(name string, seen map[string]bool) error {
	switch {
	case name == "":
		return errors.New("name is required")
	case seen[name]:
		return fmt.Errorf("name %q appears more than once", name)
	}
	seen[name] = true
	return nil
}

func (l *declaredLists) validate(errPrefix string) []error {
	return slices.Concat(checkConsumers(errPrefix, l.Consumers), checkKeys(errPrefix, l.Keys), checkGroups(errPrefix, l.Groups))
}

func checkConsumers(errPrefix string, all []declaredConsumer) (errs []error) {
	seen := map[string]bool{}
	for i := range all {
		c := &all[i]
		if err := checkName(c.Name, seen); err != nil {
			errs = append(errs, fmt.Errorf("%sconsumers[%d]: %w", errPrefix, i, err))
		}
		for _, alias := range c.Aliases {
			if err := checkName(alias, seen); err != nil {
				errs = append(errs, fmt.Errorf("%sconsumer %q: aliases: %w", errPrefix, c.Name, err))
			}
		}
		_, err := c.Policy.message()
		if err := errors.Join(err, registry.CheckLabels(c.Labels)); err != nil {
			errs = append(errs, fmt.Errorf("%sconsumer %q: %w", errPrefix, c.Name, err))
		}
	}
	return errs
}
