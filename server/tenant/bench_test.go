package tenant

import (
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func benchDirectory(b *testing.B) (*Directory, string) {
	b.Helper()
	text, key := NewKey("test")
	table, err := NewTable([]Config{{ID: 1, Name: "shop", Keys: []Key{key}, Consumers: []ConsumerConfig{{Name: "c"}}}})
	if err != nil {
		b.Fatal(err)
	}
	return NewDirectory(table), text
}

// The clock advances by a millisecond per call, so one call in a thousand records the key's last use.
func BenchmarkAuthenticate(b *testing.B) {
	d, text := benchDirectory(b)
	b.ReportAllocs()
	at := now
	for b.Loop() {
		at = at.Add(time.Millisecond)
		if _, ok := d.Authenticate(text, at); !ok {
			b.Fatal("the valid key was refused")
		}
	}
}

func BenchmarkAuthenticateParallel(b *testing.B) {
	d, text := benchDirectory(b)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		at := now
		for pb.Next() {
			at = at.Add(time.Microsecond)
			if _, ok := d.Authenticate(text, at); !ok {
				b.Fatal("the valid key was refused")
			}
		}
	})
}

const (
	manyTenants   = 10_000
	manyConsumers = 10
	manyKeys      = 2
)

// largeInstallation has 10,000 tenants with 10 consumers and 2 keys each.
func largeInstallation() *registry.Changes {
	c := &registry.Changes{Full: true, Revision: 1}
	for i := range claim.TenantID(manyTenants) {
		c.Tenants = append(c.Tenants, registry.Tenant{ID: i + 1, Name: fmt.Sprintf("t%d", i), State: registry.TenantActive})
		for j := range manyConsumers {
			c.Consumers = append(c.Consumers, registry.Consumer{Tenant: i + 1, Name: fmt.Sprintf("c%d", j), Window: time.Hour})
		}
		for j := range manyKeys {
			c.Keys = append(c.Keys, registry.Key{Tenant: i + 1, ID: fmt.Sprintf("k%d.%d", i, j), Secret: registry.Hash{1}, Scopes: []string{"claim"}})
		}
	}
	return c
}

func largeInstallationRows(b *testing.B) *Rows {
	b.Helper()
	r, err := NewRows(nil)
	if err != nil {
		b.Fatal(err)
	}
	if errs := r.Merge(largeInstallation()); len(errs) > 0 {
		b.Fatal(errs)
	}
	return r
}

// Rebuilding the table after one of 20,000 keys is revoked should take far less than 50 ms.
func BenchmarkTableRebuildAfterOneRevocation(b *testing.B) {
	r := largeInstallationRows(b)
	r.Table()
	change := &registry.Changes{Keys: []registry.Key{{Tenant: 7, ID: "k6.0", Secret: registry.Hash{1}, Revoked: 1}}}
	for b.Loop() {
		change.Revision++
		r.Merge(change)
		r.Table()
	}
}

func BenchmarkTableInitialLoad(b *testing.B) {
	for b.Loop() {
		largeInstallationRows(b).Table()
	}
}

// A server scans all keys for recent use once a minute.
func BenchmarkScanForUsedKeys(b *testing.B) {
	d := NewDirectory(largeInstallationRows(b).Table())
	for b.Loop() {
		d.Used()
	}
}
