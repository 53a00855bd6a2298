package dialect

// Each fixture in this file is a lint rule's name, SQL that breaks only that rule, and similar SQL
// that breaks none. The rules keep SQL portable between PostgreSQL and CockroachDB.

// writeFixtures cover the rules about statements that change rows. A statement may change a table
// only once, and only at its top level or in its outermost WITH. ON CONFLICT must list the columns of
// a unique index that is not partial. UPDATE and DELETE may not have ORDER BY or LIMIT.
//
// The primary keys are (shard, tenant_id, id) for claims, (shard, id) for bodies, and tenant_id for
// tenants. The table strangers does not exist.
var writeFixtures = []fixture{
	{
		"one-mutation-per-table",
		queryFile("WITH gone AS (DELETE FROM claims WHERE shard = 1 RETURNING shard) INSERT INTO claims AS c (shard) SELECT shard FROM gone;"),
		queryFile("WITH gone AS (DELETE FROM claims WHERE shard = 1 RETURNING shard) INSERT INTO bodies AS c (shard) SELECT shard FROM gone;"),
	},
	{
		"one-mutation-per-table",
		queryFile("WITH a AS (UPDATE claims SET state = 1 WHERE shard = 1), b AS (UPDATE public.claims AS c SET state = 2 WHERE shard = 2) SELECT 1;"),
		queryFile("WITH a AS (UPDATE claims SET state = 1 WHERE shard = 1) SELECT fence FROM claims WHERE shard = 1;"),
	},
	{
		"mutation-at-top",
		queryFile("SELECT n FROM (WITH a AS (DELETE FROM claims WHERE shard = 1 RETURNING 1 AS n) SELECT n FROM a) AS b;"),
		queryFile("WITH a AS (DELETE FROM claims WHERE shard = 1 RETURNING 1 AS n) SELECT n FROM a;"),
	},
	{
		"mutation-at-top",
		queryFile("INSERT INTO bodies (shard) WITH a AS (DELETE FROM claims WHERE shard = 1 RETURNING shard) SELECT shard FROM a;"),
		queryFile("WITH a AS (DELETE FROM claims WHERE shard = 1 RETURNING shard) INSERT INTO bodies (shard) SELECT shard FROM a;"),
	},
	{
		"mutation-at-top", cockroachFile("SELECT shard FROM [DELETE FROM claims WHERE shard = 1 RETURNING shard];"),
		cockroachFile("SELECT shard FROM claims;"),
	},
	{
		"conflict-target", queryFile("INSERT INTO tenants (tenant_id) VALUES (1) ON CONFLICT DO NOTHING;"),
		queryFile("INSERT INTO tenants (tenant_id) VALUES (1) ON CONFLICT (tenant_id) DO NOTHING;"),
	},
	{
		"conflict-target", queryFile("INSERT INTO tenants (tenant_id) VALUES (1) ON CONFLICT ON CONSTRAINT tenants_pkey DO NOTHING;"),
		queryFile("INSERT INTO tenants AS t (name) VALUES ('') ON CONFLICT (name) DO UPDATE SET email = '' WHERE t.email <> excluded.email;"),
	},
	{ // not the whole key
		"conflict-target", queryFile("INSERT INTO claims (shard) VALUES (1) ON CONFLICT (shard, id) DO NOTHING;"),
		queryFile("INSERT INTO claims (shard) VALUES (1) ON CONFLICT (id, shard, tenant_id) DO NOTHING;"),
	},
	{ // only a partial index
		"conflict-target", queryFile("INSERT INTO tenants (email) VALUES ('') ON CONFLICT (email) DO NOTHING;"),
		queryFile("INSERT INTO tenants (email) VALUES ('') ON CONFLICT (tenant_id, name) DO NOTHING;"),
	},
	{
		"conflict-target", queryFile("INSERT INTO tenants (email) VALUES ('') ON CONFLICT (email) WHERE name <> '' DO NOTHING;"),
		queryFile("INSERT INTO tenants (email) VALUES ('');"),
	},
	{
		"conflict-target", queryFile("INSERT INTO strangers (a) VALUES (1) ON CONFLICT (a) DO NOTHING;"),
		queryFile("INSERT INTO bodies (shard) VALUES (1) ON CONFLICT (shard, id) DO NOTHING;"),
	},
	{
		"mutation-order", queryFile("DELETE FROM claims WHERE shard = 1 ORDER BY id LIMIT 10;"),
		queryFile("DELETE FROM claims WHERE shard = 1 AND id IN (SELECT id FROM claims WHERE shard = 1 ORDER BY id LIMIT 10);"),
	},
	{
		"mutation-order", queryFile("UPDATE claims SET state = 1 WHERE shard = 1 LIMIT 1;"),
		queryFile("INSERT INTO bodies (shard) SELECT shard FROM claims ORDER BY shard LIMIT 1;"),
	},
}

// keyedFixtures cover write-by-key: an UPDATE or DELETE must fix the first primary key column.
var keyedFixtures = []fixture{
	{"write-by-key", queryFile("DELETE FROM claims;"), queryFile("DELETE FROM claims WHERE shard = $1::INT2;")},
	{"write-by-key", queryFile("DELETE FROM claims WHERE tenant_id = 1;"), queryFile("DELETE FROM claims WHERE tenant_id = 1 AND shard = 1;")},
	{"write-by-key", queryFile("UPDATE claims SET state = 1 WHERE id = '';"), queryFile("UPDATE claims SET state = 1 WHERE (1 = shard);")},
	{"write-by-key", queryFile("UPDATE strangers SET a = 1 WHERE a = 1;"), queryFile("UPDATE tenants SET name = '' WHERE tenant_id = 1;")},
	{ // another table, another column
		"write-by-key", queryFile("UPDATE tenants SET name = '' WHERE name = 'a';"),
		queryFile("UPDATE tenants SET name = 'shard' WHERE tenants.tenant_id = 1;"),
	},
	{ // a condition under OR need not hold
		"write-by-key", queryFile("DELETE FROM claims WHERE shard = 1 OR state = 1;"),
		queryFile("DELETE FROM claims WHERE shard = 1 AND (state = 1 OR state = 2);"),
	},
	{"write-by-key", queryFile("DELETE FROM claims WHERE NOT shard = 1;"), queryFile("DELETE FROM claims WHERE shard = 1 AND NOT state = 1;")},
	{"write-by-key", queryFile("DELETE FROM claims WHERE shard >= 0;"), queryFile("DELETE FROM claims WHERE shard IN (0, 1);")},
	{"write-by-key", queryFile("DELETE FROM claims WHERE shard <> ALL ($1::INT2[]);"), queryFile("DELETE FROM claims WHERE shard = ANY ($1::INT2[]);")},
	{"write-by-key", queryFile("DELETE FROM claims WHERE shard > ANY ($1::INT2[]);"), queryFile("DELETE FROM claims WHERE (shard) = (1);")},
	{"write-by-key", queryFile("DELETE FROM claims WHERE shard NOT IN (1);"), queryFile("DELETE FROM claims WHERE (id, shard) = ('', 1);")},
	{
		"not-in-subquery", queryFile("SELECT id FROM claims WHERE (shard, id) NOT IN (SELECT b.shard, b.id FROM bodies AS b);"),
		queryFile("SELECT shard, id FROM claims EXCEPT SELECT b.shard, b.id FROM bodies AS b;"),
	},
	{ // true for every row
		"write-by-key", queryFile("DELETE FROM claims WHERE shard = shard;"), queryFile("DELETE FROM claims WHERE shard = 1 + 1;"),
	},
	{"write-by-key", queryFile("DELETE FROM claims AS c WHERE c.shard = c.state + 1;"), queryFile("DELETE FROM claims AS c WHERE c.shard = 1;")},
	{ // claims is now an alias of another table
		"write-by-key", queryFile("DELETE FROM claims AS c USING bodies AS claims WHERE claims.shard = 1;"),
		queryFile("DELETE FROM claims AS c USING bodies AS b WHERE c.shard = b.shard;"),
	},
	{
		"write-by-key",
		queryFile("UPDATE claims AS c SET state = 1 FROM unnest($1::INT2[], $2::TEXT[]) AS i(shard, id) WHERE i.shard = 1 AND c.id = i.id;"),
		queryFile("UPDATE claims AS c SET state = 1 FROM unnest($1::INT2[], $2::TEXT[]) AS i(shard, id) WHERE i.shard = c.shard AND c.id = i.id;"),
	},
	{ // row comparisons
		"write-by-key", queryFile("DELETE FROM claims WHERE (id, tenant_id) IN (('', 1));"),
		queryFile("DELETE FROM claims WHERE (tenant_id, shard) IN ((1, 2));"),
	},
	{
		"write-by-key", queryFile("DELETE FROM claims WHERE (shard, id) = (shard, 'a');"),
		queryFile("DELETE FROM claims WHERE (shard, id) = (1, 'a');"),
	},
	{
		"write-by-key", queryFile("DELETE FROM claims WHERE (shard, id) > (1, '');"),
		queryFile("DELETE FROM claims WHERE (shard, id) IN (SELECT u.s, u.i FROM unnest($1::INT2[], $2::TEXT[]) AS u(s, i));"),
	},
	{ // correlated: the subquery reads the target row
		"write-by-key", queryFile("DELETE FROM claims AS c WHERE c.shard IN (SELECT c.shard FROM bodies);"),
		queryFile("DELETE FROM claims AS c WHERE c.shard IN (SELECT shard FROM bodies);"),
	},
	{
		"write-by-key", queryFile("DELETE FROM claims AS c WHERE c.shard = (SELECT shard);"),
		queryFile("DELETE FROM claims AS c WHERE c.shard IN (SELECT c.shard FROM bodies AS b JOIN bodies AS c ON b.id = c.id);"),
	},
	{ // inside a WITH, too
		"write-by-key", queryFile("WITH a AS (UPDATE claims SET state = 1 RETURNING 1 AS n) SELECT n FROM a;"),
		queryFile("WITH a AS (UPDATE claims SET state = 1 WHERE shard = 1 RETURNING 1 AS n) SELECT n FROM a;"),
	},
}

// readFixtures cover the rules about expressions and clauses. Functions and types must be on a list of
// those that behave alike on both databases. The two differ in integer division, in collations, and
// in where they sort NULLs. lease_until and body are the nullable columns of claims.
var readFixtures = []fixture{
	{"no-star", queryFile("SELECT * FROM claims;"), queryFile("SELECT id FROM claims;")},
	{"no-star", queryFile("SELECT c.* FROM claims AS c;"), queryFile("SELECT count(*) FROM claims AS c;")},
	{"no-star", queryFile("TABLE claims;"), queryFile("SELECT id FROM claims WHERE EXISTS (SELECT 1 FROM bodies);")},
	{
		"no-star", queryFile("DELETE FROM claims WHERE shard = 1 RETURNING *;"),
		queryFile("DELETE FROM claims WHERE shard = 1 RETURNING id;"),
	},
	{"no-star", queryFile("SELECT max(*) FROM claims;"), queryFile("SELECT 2 * fence AS twice FROM claims;")},
	{
		"no-star", queryFile("SELECT count(*) FILTER (WHERE EXISTS (SELECT * FROM bodies)) FROM claims;"),
		queryFile("SELECT count(*) FILTER (WHERE state = 1) FROM claims;"),
	},
	{"no-locking", queryFile("SELECT id FROM claims FOR UPDATE;"), queryFile("SELECT id FROM claims;")},
	{"no-locking", queryFile("SELECT id FROM (SELECT id FROM claims FOR SHARE SKIP LOCKED) AS a;"), queryFile("SELECT id AS locked FROM claims;")},
	{"any-array-subquery", queryFile("SELECT id FROM claims WHERE id = ANY (ARRAY(SELECT id FROM claims));"), queryFile("SELECT id FROM claims WHERE id = ANY ($1::INT8[]);")},
	{"functions", queryFile("SELECT clock_timestamp();"), queryFile("SELECT now();")},
	{"functions", queryFile("SELECT pg_advisory_lock(1);"), queryFile("SELECT current_setting('a');")},
	{"functions", queryFile("SELECT ifnull(body, '') FROM claims;"), queryFile("SELECT coalesce(body, '') FROM claims;")},
	{"functions", queryFile("SELECT if(true, 1, 2);"), queryFile("SELECT CASE WHEN true THEN 1 ELSE 2 END;")},
	{"functions", queryFile("SELECT iferror(1, 2);"), queryFile("SELECT nullif(1, 2);")},
	{"functions", queryFile("SELECT current_timestamp;"), queryFile("SELECT greatest(1, least(2, 3)), extract(epoch FROM now())::INT8;")},
	{
		"functions", queryFile("UPDATE claims SET state = abs(1) WHERE shard = 1;"),
		queryFile("UPDATE claims SET state = length(id) WHERE shard = 1;"),
	},
	{
		"functions", migrationFile("CREATE TABLE IF NOT EXISTS t (a UUID DEFAULT gen_random_uuid() PRIMARY KEY);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a TIMESTAMPTZ DEFAULT now() PRIMARY KEY);"),
	},
	{
		"functions", migrationFile("CREATE TABLE IF NOT EXISTS t (a TEXT PRIMARY KEY CHECK (md5(a) <> ''));"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a TEXT PRIMARY KEY CHECK (octet_length(a) < 9));"),
	},
	{
		"functions", queryFile("SELECT g.n FROM generate_series(1, 2) AS g(n);"),
		queryFile("SELECT g.n FROM unnest($1::INT8[]) AS g(n);"),
	},
	{"functions", queryFile("SELECT crdb_internal.node_id();"), queryFile("SELECT sum(fence)::INT8, min(id), max(id) FROM claims;")},
	{"cast-at-first-use", queryFile("SELECT id FROM claims WHERE fence = $1;"), queryFile("SELECT id FROM claims WHERE fence = $1::INT8;")},
	{"cast-at-first-use", queryFile("SELECT id FROM claims WHERE fence = CAST($1 AS INT8);"), queryFile("SELECT '$1' FROM claims WHERE fence = $1::INT8;")},
	{"casts-agree", queryFile("SELECT $1::INT8 + $1;"), queryFile("SELECT $1::INT8 + $1::INT8;")},
	{
		"casts-agree", queryFile("SELECT id FROM claims WHERE fence = $1::INT8 AND shard = $1::INT2;"),
		queryFile("SELECT id FROM claims WHERE fence = $1::INT8 AND shard = $2::INT2;"),
	},
	{"types", queryFile("SELECT $1::INT;"), queryFile("SELECT $1::INT8;")},
	{"types", queryFile("SELECT $1::VARCHAR(3)[];"), queryFile("SELECT $1::TEXT[], $2::BYTEA[], $3::UUID[];")},
	{"types", queryFile("SELECT CAST(fence AS DECIMAL) FROM claims;"), queryFile("SELECT CAST(fence AS INT2) FROM claims;")},
	{"types", queryFile("SELECT $1::TIMESTAMP;"), queryFile("SELECT $1::TIMESTAMPTZ, INTERVAL '1 second', $2::BOOL;")},
	{
		"types", migrationFile("CREATE TABLE IF NOT EXISTS t (a state PRIMARY KEY);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a BYTEA PRIMARY KEY, b INT2, c INTERVAL);"),
	},
	{
		"types", migrationFile("ALTER TABLE claims ADD COLUMN IF NOT EXISTS a JSONB;"),
		migrationFile("ALTER TABLE claims ADD COLUMN IF NOT EXISTS a UUID;"),
	},
	{"system-columns", queryFile("SELECT xmax = 0 FROM claims;"), queryFile("SELECT fence = 0 FROM claims;")},
	{"system-columns", queryFile("SELECT c.ctid FROM claims AS c;"), queryFile("SELECT c.id AS ctid FROM claims AS c;")},
	{"system-columns", queryFile("SELECT id FROM crdb_internal.jobs;"), queryFile("SELECT id FROM public.claims;")},
	{"collate", queryFile(`SELECT id FROM claims ORDER BY id COLLATE "C";`), queryFile("SELECT id FROM claims ORDER BY id;")},
	{
		"collate", migrationFile("CREATE TABLE IF NOT EXISTS t (a TEXT COLLATE en PRIMARY KEY);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a TEXT PRIMARY KEY);"),
	},
	{
		"collate", migrationFile("ALTER TABLE claims ADD COLUMN IF NOT EXISTS a TEXT[] COLLATE de;"),
		migrationFile("ALTER TABLE claims ADD COLUMN IF NOT EXISTS a TEXT[];"),
	},
	{"division", queryFile("SELECT fence / 2 FROM claims;"), queryFile("SELECT fence * 2 FROM claims;")},
	{"division", cockroachFile("SELECT fence // 2 FROM claims;"), cockroachFile("SELECT fence % 2 FROM claims;")},
	{"nulls-order", queryFile("SELECT id FROM claims ORDER BY lease_until;"), queryFile("SELECT id FROM claims ORDER BY expires_at, id;")},
	{"nulls-order", queryFile("SELECT id FROM claims AS c ORDER BY c.lease_until;"), queryFile("SELECT id FROM claims AS c ORDER BY c.lease_until NULLS LAST;")},
	{
		"nulls-order", queryFile("SELECT id FROM claims WHERE state = 1 ORDER BY lease_until;"),
		queryFile("SELECT id FROM claims WHERE state = 1 AND lease_until <= now() ORDER BY lease_until;"),
	},
	{
		"nulls-order", queryFile("SELECT id FROM claims WHERE lease_until IS NULL ORDER BY lease_until;"),
		queryFile("SELECT id FROM claims WHERE lease_until IS NOT NULL ORDER BY lease_until;"),
	},
	{ // the column is NOT NULL, but the outer join can make it NULL
		"nulls-order", queryFile("SELECT c.id FROM claims AS c LEFT JOIN bodies AS b ON b.id = c.id ORDER BY b.body;"),
		queryFile("SELECT c.id FROM claims AS c JOIN bodies AS b ON b.id = c.id ORDER BY b.body;"),
	},
	{
		"nulls-order", queryFile("SELECT s.id FROM (SELECT id FROM claims ORDER BY body) AS s;"),
		queryFile("SELECT coalesce(body, '') AS body FROM claims ORDER BY body;"),
	},
}
