package appdb

import (
	"errors"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// ErrIdentity means that the URL has Prisma's PKCS #12 client certificate.
var ErrIdentity = errors.New("sslidentity is not supported; convert the file with `openssl pkcs12`, and set sslcert and sslkey")

// prismaOnly lists the parameters of a Prisma URL that PostgreSQL would reject as unknown settings.
// Most of them tune the application's own pool.
var prismaOnly = []string{
	"schema", "sslaccept", "pgbouncer", "connection_limit", "pool_timeout", "socket_timeout", "statement_cache_size",
	"max_connection_lifetime", "max_idle_connection_lifetime", "single_use_connections",
}

// fromPrisma rewrites Prisma's parameters as libpq's. It leaves the spelling of the others alone.
func fromPrisma(address string) (string, error) {
	base, query, _ := strings.Cut(address, "?")
	params := parameters(address)
	if params.Has("sslidentity") {
		return "", ErrIdentity
	}
	drop, added := slices.Clone(prismaOnly), url.Values{}
	accept := params.Get("sslaccept")
	// For Prisma, sslcert is the certificate authority. For libpq, it is a client certificate and has a key.
	if params.Has("sslcert") && !params.Has("sslkey") && os.Getenv("PGSSLKEY") == "" {
		if drop = append(drop, "sslcert"); accept != "accept_invalid_certs" && !params.Has("sslrootcert") {
			added.Set("sslrootcert", params.Get("sslcert"))
		}
	}
	if accept != "" && accept != "accept_invalid_certs" && params.Get("sslmode") != "disable" {
		drop = append(drop, "sslmode")
		added.Set("sslmode", "verify-full")
	}
	// The default path follows, because raw queries through Prisma's driver adapters ignore the schema.
	if schema, pooled := schemaOf(params); schema != "" && !pooled && !params.Has("search_path") {
		added.Set("search_path", pgx.Identifier{schema}.Sanitize()+`,"$user",public`)
	}
	pairs := slices.DeleteFunc(strings.Split(query, "&"), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return pair == "" || slices.Contains(drop, name)
	})
	if len(added) > 0 {
		pairs = append(pairs, strings.ReplaceAll(added.Encode(), "+", "%20"))
	}
	return strings.TrimSuffix(base+"?"+strings.Join(pairs, "&"), "?"), nil
}

// Table returns the name under which the connection finds a table. It adds the schema of a Prisma URL
// with pgbouncer=true, because PgBouncer rejects a search path.
func Table(address, table string) string {
	if schema, pooled := schemaOf(parameters(address)); schema != "" && pooled && !strings.Contains(table, ".") {
		return schema + "." + table
	}
	return table
}

// schemaOf returns "" for the default schema.
func schemaOf(params url.Values) (schema string, pooled bool) {
	if schema = params.Get("schema"); schema == "public" {
		schema = ""
	}
	return schema, params.Get("pgbouncer") == "true"
}

func parameters(address string) url.Values {
	_, query, _ := strings.Cut(address, "?")
	params, _ := url.ParseQuery(query) // pgx reports an invalid parameter
	return params
}
