package appdb

import (
	"errors"
	"testing"
)

func TestPrismaURLParametersAreTranslatedOrDropped(t *testing.T) {
	t.Setenv("PGSSLKEY", "")
	const base = "postgres://u:p%3F@h/app"
	// Each row maps a Prisma query string to the one that pgx should get.
	for query, want := range map[string]string{
		"":               "",
		"?schema=public": "",
		"?connection_limit=1&pool_timeout=0&socket_timeout=5&statement_cache_size=0&options=-c%20a%3Db&connect_timeout=3": "?options=-c%20a%3Db&connect_timeout=3",
		"?schema=My%20Shop":                                "?search_path=%22My%20Shop%22%2C%22%24user%22%2Cpublic",
		"?schema=shop&search_path=other":                   "?search_path=other",
		"?schema=shop&pgbouncer=true":                      "",
		"?sslmode=require&sslaccept=strict&sslcert=ca.pem": "?sslmode=verify-full&sslrootcert=ca.pem",
		"?sslmode=disable&sslaccept=strict":                "?sslmode=disable",
		"?sslaccept=accept_invalid_certs&sslcert=ca.pem":   "",
		"?sslcert=me.pem&sslkey=me.key":                    "?sslcert=me.pem&sslkey=me.key",
	} {
		if got, err := fromPrisma(base + query); got != base+want {
			t.Errorf("fromPrisma(%s) = %s, %v; want %s", query, got, err, base+want)
		}
	}
	if _, err := ParseURL(base + "?sslidentity=me.p12&sslpassword=x"); !errors.Is(err, ErrIdentity) {
		t.Errorf("a PKCS #12 identity: error = %v, want ErrIdentity", err)
	}
	for table, want := range map[string]string{"outbox": "shop.outbox", "other.outbox": "other.outbox"} {
		if got := Table(base+"?schema=shop&pgbouncer=true", table); got != want {
			t.Errorf("Table(%s) = %s, want %s", table, got, want)
		}
	}
}
