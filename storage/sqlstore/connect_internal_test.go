package sqlstore

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestReloadedURLMayChangeOnlyItsCredentials(t *testing.T) {
	t.Parallel()
	change := func(from, to string) error {
		config, err := pgconn.ParseConfig(from)
		if err != nil {
			t.Fatal(err)
		}
		_, err = (&credentials{from, config}).successor(to)
		return err
	}
	const url = "postgres://blue:first@db-1:5432,db-2/claims?search_path=a&sslmode=verify-full"
	for _, c := range []struct {
		from, to string // a part of the URL and its replacement
		want     error
	}{
		{"blue:first", "green:a%2Ftoken%3F", nil},
		{"search_path=a&sslmode=verify-full", "sslmode=verify-full&search_path=a", nil},
		{"postgres", "cockroach", ErrOtherDatabase},
		{"db-2", "db-3", ErrOtherDatabase},
		{"5432", "5433", ErrOtherDatabase},
		{"claims", "other", ErrOtherDatabase},
		{"=a", "=b", ErrOtherDatabase},
		{"?", "?host=db-3&", ErrOtherDatabase},
	} {
		if err := change(url, strings.Replace(url, c.from, c.to, 1)); !errors.Is(err, c.want) {
			t.Errorf("%s to %s: %v, want %v", c.from, c.to, err, c.want)
		}
	}
	for n := range len(url) {
		if change(url, url[:n]) == nil {
			t.Errorf("accepted the half-written %q", url[:n])
		}
	}
	if err := change("postgres://blue@db", "postgres://green@db"); !errors.Is(err, ErrOtherDatabase) {
		t.Errorf("changing a user that is also the default database: err = %v, want ErrOtherDatabase", err)
	}
	if err := change(url, strings.Replace(url, "first", "canary%zz", 1)); err == nil || strings.Contains(err.Error(), "canary") {
		t.Errorf("malformed password: err = %v, want an error without the password", err)
	}
}

func TestPoolSizesFitTheCap(t *testing.T) {
	t.Parallel()
	for c := (Config{Conns: 1}); c.Conns <= 20; c.Conns++ {
		for c.SweepConns = 1; c.SweepConns <= 10; c.SweepConns++ {
			for c.MaxConns = MaxConnsMin; c.MaxConns <= 40; c.MaxConns++ {
				p := c.poolSizes()
				if p.total() != min(c.MaxConns, c.Conns+c.SweepConns+activityConns+probeConns) ||
					p.traffic < 1 || p.traffic > c.Conns || p.sweeps < 1 || p.sweeps > c.SweepConns || p.activity < 0 || p.activity > activityConns {
					t.Fatalf("Conns %d, SweepConns %d, MaxConns %d: pools = %+v, want each within its limit and the cap fully used", c.Conns, c.SweepConns, c.MaxConns, p)
				}
			}
		}
	}
}
