//go:build !race

package daemon

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// population is what a registry holds before the changes. The registry is the part of the store with
// tenants, consumers, keys and findings (problems recorded for an operator). The rows are spread
// evenly over the tenants, and most changes go to the first tenant.
type population struct {
	name                               string
	tenants, consumers, keys, findings int
}

var (
	emptyRegistry = population{name: "empty", tenants: 1}
	populations   = []population{
		{name: "2200 consumers", tenants: 1, consumers: 2_200},
		{name: "20000 consumers", tenants: 3, consumers: 20_000}, // a tenant can have 10,000
		{name: "2000 tenants", tenants: 2_000, consumers: 20_000, keys: 10_000},
		{name: "1000 keys and findings", tenants: 1, keys: 1_000, findings: 1_000},
	}
)

// adminChanges returns a function for each kind of change. Each call needs a new n.
func adminChanges(s *embeddedServer) map[string]func(n int) {
	const change = `"change":{"reason":"r"}`
	return map[string]func(int){
		"consumer": func(n int) {
			s.call("TenantAdminService/PutConsumer", `{"tenant":"t1","name":"new-%d",%s}`, n, change)
		},
		"alias": func(int) {
			s.call("AliasService/AddAlias", `{"tenant":"t1","consumer":"named","alias":"other",%s}`, change)
			s.call("AliasService/RemoveAlias", `{"tenant":"t1","alias":"other",%s}`, change)
		},
		"key": func(n int) {
			s.call("TenantAdminService/CreateKey", `{"tenant":"keys-%d","scopes":["claim"],%s}`, n%keyTenants, change)
		},
		"tenant": func(n int) {
			s.call("PlatformAdminService/CreateTenant", `{"name":"new-%d",%s}`, n, change)
		},
		"binding": func(int) {
			bound := s.call("GroupService/PutGroupBinding", `{"tenant":"t1","group":"g","scopes":["admin:tenant"],%s}`, change)
			s.call("GroupService/DeleteGroupBinding", `{"tenant":"t1","group":"g","change":{"reason":"r","expectedVersion":%s}}`, versionField.FindSubmatch(bound)[1])
		},
		"note": func(n int) {
			noError(s.tb, s.registry.PutNote(s.tb.Context(), fmt.Sprint("test/", n), nil, time.Hour))
		},
		"finding": func(int) {
			finding := registry.Finding{ID: registry.NewID(), Tenant: 1, Kind: "test", State: registry.FindingOpen}
			s.apply(registry.Change{Findings: []registry.Write[registry.Finding]{registry.Put(finding)}})
			s.call("TenantAdminService/UpdateFinding", `{"tenant":"t1","id":%q,"state":"FINDING_STATE_RESOLVED","change":{"reason":"r","expectedVersion":1}}`, finding.ID.String())
		},
	}
}

var versionField = regexp.MustCompile(`"version":\s*"(\d+)"`)

const (
	// keyTenants share the new keys, so that none reaches its limit.
	keyTenants   = 20
	costRatioMax = 2
)

// An admin change may allocate at most twice as much as with an empty registry.
// The test is not parallel, because it reads the allocations of the whole process.
func TestChangeAllocatesAtMostTwiceAsMuchInALargeRegistry(t *testing.T) {
	const samples = 11
	allocated := func(p population) map[string]uint64 {
		s, medians := serveEmbedded(t, p), map[string]uint64{}
		defer s.stop()
		for kind, change := range adminChanges(s) {
			var sizes []uint64
			for n := range samples {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				// Writes of notes alternate between a long and a short search for expired ones.
				change(2 * n)
				change(2*n + 1)
				runtime.ReadMemStats(&after)
				sizes = append(sizes, after.TotalAlloc-before.TotalAlloc)
			}
			slices.Sort(sizes)
			medians[kind] = sizes[samples/2] // the median leaves out background work
		}
		return medians
	}
	empty := allocated(emptyRegistry)
	for _, p := range populations[1:] {
		for kind, bytes := range allocated(p) {
			if t.Logf("%s, %s: %d bytes, %d if empty", p.name, kind, bytes, empty[kind]); bytes > costRatioMax*empty[kind] {
				t.Errorf("with %s, a change of a %s allocates more than %d times as much", p.name, kind, costRatioMax)
			}
		}
	}
}

// BenchmarkRegistryChange reports the process's CPU time for a change, including the client's, as a
// multiple of that with an empty registry. Run it with -benchtime 1x.
func BenchmarkRegistryChange(b *testing.B) {
	const changes = 1000
	cost := func(b *testing.B, p population, kind string) time.Duration {
		b.Helper()
		s := serveEmbedded(b, p)
		defer s.stop()
		change := adminChanges(s)[kind]
		runtime.GC()
		before := processCPU(b)
		for n := range changes {
			change(n)
		}
		return (processCPU(b) - before) / changes
	}
	for _, kind := range []string{"consumer", "alias", "key", "tenant", "binding", "finding", "note"} {
		b.Run(kind, func(b *testing.B) {
			for b.Loop() {
				empty := cost(b, emptyRegistry, kind)
				b.ReportMetric(float64(empty.Microseconds()), "empty-cpu-µs")
				for _, p := range populations {
					b.ReportMetric(float64(cost(b, p, kind))/float64(empty), "x-"+strings.ReplaceAll(p.name, " ", "-"))
				}
			}
		})
	}
}

func processCPU(tb testing.TB) time.Duration {
	tb.Helper()
	var used syscall.Rusage
	noError(tb, syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func noError(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// embeddedServer is a whole server in this process, with encryption at rest.
type embeddedServer struct {
	tb       testing.TB
	registry registry.Registry
	url, key string
	stop     func()
}

func serveEmbedded(tb testing.TB, p population) *embeddedServer {
	tb.Helper()
	dir, cmd := tb.TempDir(), &cobra.Command{}
	sys := &system.System{Now: time.Now, Stderr: io.Discard}
	noError(tb, system.WriteSecretFile(dir+"/kek", strings.Repeat("0123456789abcdef", 4)))
	config.BindFlags(cmd, config.ServeDefault)
	noError(tb, cmd.ParseFlags([]string{"--data", dir + "/data", "--listen", "127.0.0.1:0", "--metrics-listen", "", "--drain-delay", "0s", "--seal-key-files", "k=" + dir + "/kek"}))
	cfg, err := config.Load(sys, cmd.Flags(), config.ServeDefault)
	noError(tb, err)
	store, err := stores.Open(tb.Context(), sys, cfg, slog.New(slog.DiscardHandler))
	noError(tb, err)
	listener, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	noError(tb, err)
	s := &embeddedServer{tb: tb, registry: store.Registry, url: "http://" + listener.Addr().String()}
	s.populate(p)
	for n := range registry.NotesSwept { // each write of a note reads this many
		noError(tb, s.registry.PutNote(tb.Context(), fmt.Sprint("earlier/", n), nil, time.Hour))
	}
	ctx, cancel := context.WithCancel(tb.Context())
	serveErr := make(chan error, 1)
	go func() { serveErr <- Serve(ctx, sys, cfg, listener, store) }()
	s.stop = func() {
		cancel()
		noError(tb, <-serveErr)
		noError(tb, store.Close())
	}
	s.call("TenantAdminService/PutConsumer", `{"tenant":"t1","name":"named","change":{"reason":"r"}}`)
	for n := range keyTenants {
		s.call("PlatformAdminService/CreateTenant", `{"name":"keys-%d","change":{"reason":"r"}}`, n)
	}
	return s
}

// populate also gives each row an audit entry, and each tenant a job, as its usage audit would.
func (s *embeddedServer) populate(p population) {
	text, key := tenant.NewKey("test")
	s.key = text
	admin := registry.Key{ID: key.ID, Secret: key.SecretSHA256, Scopes: []string{"admin:platform", "admin:tenant"}}
	c := registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(admin)}}
	added := func() {
		c.Audit = append(c.Audit, registry.AuditEntry{Actor: "test", Action: "populate"})
		if len(c.Audit) == min(registry.ChangeAuditMax, registry.ChangeRowsMax/4) {
			s.apply(c)
			c = registry.Change{}
		}
	}
	owner := func(n int) claim.TenantID { return claim.TenantID(1 + n%p.tenants) }
	for n := range p.tenants {
		c.Tenants = append(c.Tenants, registry.Put(registry.Tenant{ID: owner(n), Name: fmt.Sprint("t", n+1), State: registry.TenantActive}))
		c.Jobs = append(c.Jobs, registry.Put(registry.Job{ID: registry.NewID(), Tenant: owner(n), Kind: "test", State: registry.JobDone}))
		added()
	}
	for n := range p.consumers {
		c.Consumers = append(c.Consumers, registry.Put(registry.Consumer{Tenant: owner(n), Name: fmt.Sprint("consumer-", n)}))
		added()
	}
	for n := range p.keys {
		_, key := tenant.NewKey("test")
		c.Keys = append(c.Keys, registry.Put(registry.Key{ID: key.ID, Tenant: owner(n), Secret: key.SecretSHA256, Scopes: []string{"claim"}}))
		added()
	}
	for n := range p.findings {
		c.Findings = append(c.Findings, registry.Put(registry.Finding{ID: registry.NewID(), Tenant: owner(n), Kind: "test", State: registry.FindingOpen}))
		added()
	}
	c.Audit = append(c.Audit, registry.AuditEntry{Actor: "test", Action: "populate"})
	s.apply(c)
}

func (s *embeddedServer) apply(c registry.Change) {
	s.tb.Helper()
	c.ID = registry.NewID()
	_, err := s.registry.Apply(s.tb.Context(), c)
	noError(s.tb, err)
}

func (s *embeddedServer) call(method, format string, args ...any) []byte {
	s.tb.Helper()
	req, err := http.NewRequestWithContext(s.tb.Context(), http.MethodPost, s.url+"/warifu.v1."+method, strings.NewReader(fmt.Sprintf(format, args...)))
	noError(s.tb, err)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+s.key)
	res, err := http.DefaultClient.Do(req)
	noError(s.tb, err)
	defer res.Body.Close() //nolint:errcheck // it is only read
	body, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != http.StatusOK {
		s.tb.Fatalf("%s: %d %s, %v", method, res.StatusCode, body, err)
	}
	return body
}
