package dialect

// fixture pairs SQL that breaks exactly one lint rule with similar SQL that breaks none.
type fixture struct {
	rule      string
	bad, good map[string]string // file name: text
}

// fixtureSchema is the schema that the fixtures refer to.
const fixtureSchema = `-- Why: for the fixtures.
CREATE TABLE IF NOT EXISTS claims (
  shard INT2 NOT NULL, tenant_id INT8 NOT NULL, id TEXT NOT NULL,
  state INT2 NOT NULL, fence INT8 NOT NULL, lease_until TIMESTAMPTZ,
  expires_at TIMESTAMPTZ NOT NULL, body BYTEA,
  PRIMARY KEY (shard, tenant_id, id)
);
CREATE TABLE IF NOT EXISTS bodies (
  shard INT2 NOT NULL, id TEXT NOT NULL, body BYTEA NOT NULL, PRIMARY KEY (shard, id)
);
CREATE TABLE IF NOT EXISTS tenants (
  tenant_id INT8 NOT NULL PRIMARY KEY, name TEXT NOT NULL UNIQUE, email TEXT
);
CREATE UNIQUE INDEX IF NOT EXISTS tenants_pair ON tenants (tenant_id, name);
CREATE UNIQUE INDEX IF NOT EXISTS tenants_email ON tenants (email) WHERE name <> '';
`

// queryFile, migrationFile and cockroachFile wrap SQL in a file with the required comments.
func queryFile(sql string) map[string]string {
	return singleFile("queries/x.sql", "-- Why: it is a fixture.\n"+sql)
}

func migrationFile(sql string) map[string]string {
	return singleFile("migrations/002_x.sql", "-- Why: it is a fixture.\n"+sql)
}

func cockroachFile(sql string) map[string]string {
	return singleFile("queries/x.cockroach.sql", "-- Why: it is a fixture.\n-- only: it is a fixture\n"+sql)
}

func singleFile(name, text string) map[string]string { return map[string]string{name: text} }

// fileFixtures cover the rules about whole files. "why" requires an opening comment, and "twins"
// requires a file for each dialect or an `-- only:` reason. "parse" uses CockroachDB's grammar, and
// "ddl-apart" forbids schema and data changes in one file.
var fileFixtures = []fixture{
	{"parse", queryFile("LOCK TABLE claims;"), queryFile("SELECT 1 AS one;")},
	{"parse", queryFile("LISTEN claims;"), singleFile("queries/x.postgres.sql", "-- Why.\n-- only: a fixture\nLISTEN claims;")},
	{"parse", queryFile("NOTIFY claims;"), queryFile("SELECT 'NOTIFY claims' AS text;")},
	{
		"parse", queryFile("MERGE INTO claims USING bodies ON true WHEN MATCHED THEN DELETE;"),
		queryFile("DELETE FROM claims WHERE shard = 1;"),
	},
	{ // the parser panics
		"parse", migrationFile("DO $$ BEGIN END $$;"),
		singleFile("migrations/002_x.postgres.sql", "-- Why.\n-- only: a fixture\nDO $$ BEGIN END $$;"),
	},
	{
		"parse", migrationFile(`CREATE TABLE IF NOT EXISTS t (a TEXT COLLATE "C" PRIMARY KEY);`),
		map[string]string{
			"migrations/002_x.postgres.sql":  `-- Why.` + "\n" + `CREATE TABLE IF NOT EXISTS t (a TEXT COLLATE "C" PRIMARY KEY);`,
			"migrations/002_x.cockroach.sql": "-- Why.\nCREATE TABLE IF NOT EXISTS t (a TEXT PRIMARY KEY);",
		},
	},
	{"one-statement", queryFile("SELECT 1 AS a; SELECT 2 AS b;"), queryFile("SELECT 1 AS a;")},
	{"one-statement", queryFile(""), queryFile("SELECT 1 AS a")},
	{
		"one-statement", migrationFile("-- Nothing yet."),
		migrationFile("DROP INDEX IF EXISTS tenants@a; DROP INDEX IF EXISTS tenants@b;"),
	},
	{"why", singleFile("queries/x.sql", "SELECT 1 AS a;"), singleFile("queries/x.sql", "-- As a test.\nSELECT 1 AS a;")},
	{"why", singleFile("queries/x.sql", "SELECT 1 AS a; -- too late"), singleFile("queries/x.sql", "--\n-- As a test.\nSELECT 1 AS a;")},
	{"why", singleFile("queries/x.sql", "-- -----\nSELECT 1 AS a;"), singleFile("queries/x.sql", "-- Why?\nSELECT 1 AS a;")},
	{
		"why", singleFile("queries/x.cockroach.sql", "-- only: a fixture\nSELECT 1 AS a;"),
		singleFile("queries/x.cockroach.sql", "-- only: a fixture\n-- Why.\nSELECT 1 AS a;"),
	},
	{
		"why", singleFile("queries/x.postgres.sql", "-- only: a fixture\nSELECT 1 AS a;"),
		singleFile("queries/x.postgres.sql", "-- Why.\n-- only: a fixture\nSELECT 1 AS a;"),
	},
	{"twins", singleFile("queries/x.cockroach.sql", "-- Why.\nSELECT 1 AS a;"), cockroachFile("SELECT 1 AS a;")},
	{
		"twins", singleFile("queries/x.postgres.sql", "-- Why.\nSELECT 1 AS a;"),
		map[string]string{"queries/x.postgres.sql": "-- Why.\nSELECT 1", "queries/x.cockroach.sql": "-- Why.\nSELECT 1"},
	},
	{
		"twins", map[string]string{"queries/x.postgres.sql": "-- Why.\nSELECT 1", "other/x.cockroach.sql": "-- Why.\nSELECT 1"},
		map[string]string{"queries/x.sql": "-- Why.\nSELECT 1", "other/x.sql": "-- Why.\nSELECT 1"},
	},
	{
		"twins", map[string]string{"queries/x.sql": "-- Why.\nSELECT 1", "queries/x.cockroach.sql": "-- Why.\n-- only: it\nSELECT 1"},
		cockroachFile("SELECT 1"),
	},
	{
		"twins", map[string]string{"queries/x.postgres.sql": "-- Why.\nSELECT 1", "queries/x.cockroach.sql": "-- Why.\n-- only: it\nSELECT 1"},
		cockroachFile("SELECT 1"),
	},
	{"twins", queryFile("-- only: all\nSELECT 1"), queryFile("-- only one\nSELECT 1")},
	{"twins", singleFile("queries/x.cockroach.sql", "-- Why.\n-- only:\nSELECT 1"), cockroachFile("SELECT 1")},
	{
		"ddl-apart", migrationFile("CREATE INDEX IF NOT EXISTS i ON claims (state); UPDATE tenants SET name = '' WHERE tenant_id = 1;"),
		migrationFile("CREATE INDEX IF NOT EXISTS i ON claims (state); DROP INDEX IF EXISTS claims@j;"),
	},
}

// ddlFixtures cover the rules about the schema and about CockroachDB's own syntax, which only a
// cockroachFile may use. "guarded-ddl" requires that a schema change can safely run twice.
var ddlFixtures = []fixture{
	{"statement-kind", migrationFile("CREATE TYPE state AS ENUM ('a');"), migrationFile("DROP TABLE IF EXISTS bodies;")},
	{
		"statement-kind", migrationFile("CREATE TABLE IF NOT EXISTS t AS SELECT 1 AS a;"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY);"),
	},
	{"statement-kind", queryFile("TRUNCATE claims;"), queryFile("DELETE FROM claims WHERE shard = 1;")},
	{"statement-kind", queryFile("SAVEPOINT a;"), queryFile("SELECT 1 AS savepoint;")},
	{"statement-kind", queryFile("SET statement_timeout = 1;"), queryFile("SET LOCAL statement_timeout = 1;")},

	{
		"guarded-ddl", migrationFile("CREATE TABLE t (a INT8 PRIMARY KEY);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY);"),
	},
	{"guarded-ddl", migrationFile("CREATE INDEX i ON claims (state);"), migrationFile("CREATE INDEX IF NOT EXISTS i ON claims (state);")},
	{"guarded-ddl", migrationFile("DROP TABLE bodies;"), migrationFile("DROP TABLE IF EXISTS bodies;")},
	{"guarded-ddl", migrationFile("DROP INDEX i;"), migrationFile("DROP INDEX IF EXISTS i;")},
	{
		"guarded-ddl", migrationFile("ALTER TABLE claims ADD COLUMN a INT8;"),
		migrationFile("ALTER TABLE claims ADD COLUMN IF NOT EXISTS a INT8;"),
	},
	{
		"guarded-ddl", migrationFile("ALTER TABLE IF EXISTS claims ADD COLUMN IF NOT EXISTS a INT8, DROP COLUMN body;"),
		migrationFile("ALTER TABLE claims ADD COLUMN IF NOT EXISTS a INT8, DROP COLUMN IF EXISTS body;"),
	},
	{
		"guarded-ddl", migrationFile("ALTER TABLE claims DROP CONSTRAINT c;"),
		migrationFile("ALTER TABLE claims DROP CONSTRAINT IF EXISTS c;"),
	},
	{
		"guarded-ddl", migrationFile("ALTER TABLE claims ADD CONSTRAINT IF NOT EXISTS c CHECK (state > 0);"),
		cockroachFile("ALTER TABLE claims ADD CONSTRAINT IF NOT EXISTS c CHECK (state > 0);"),
	},
	{
		"guarded-ddl", cockroachFile("ALTER TABLE claims ADD CONSTRAINT c UNIQUE (state);"),
		cockroachFile("ALTER TABLE claims ADD CONSTRAINT IF NOT EXISTS c UNIQUE (state);"),
	},
	{
		"guarded-ddl", migrationFile("ALTER TABLE claims RENAME COLUMN body TO a;"),
		migrationFile("ALTER TABLE claims ALTER COLUMN state SET DEFAULT 1;"),
	},
	{
		"guarded-ddl", migrationFile("ALTER TABLE claims ALTER PRIMARY KEY USING COLUMNS (id);"),
		migrationFile("ALTER TABLE claims ALTER COLUMN body SET NOT NULL;"),
	},
	{
		"primary-key", migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 UNIQUE);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8, PRIMARY KEY (a));"),
	},
	{
		"generated-keys", migrationFile("CREATE TABLE IF NOT EXISTS t (a SERIAL8 PRIMARY KEY);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (serial INT8 PRIMARY KEY);"),
	},
	{
		"generated-keys", migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 GENERATED ALWAYS AS IDENTITY PRIMARY KEY);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 DEFAULT 1 PRIMARY KEY);"),
	},
	{
		"upsert", queryFile("UPSERT INTO tenants (tenant_id, name) VALUES (1, '');"),
		cockroachFile("UPSERT INTO tenants (tenant_id, name) VALUES (1, '');"),
	},
	{
		"as-of-system-time", queryFile("SELECT id FROM claims AS OF SYSTEM TIME '-10s' WHERE shard = 1;"),
		cockroachFile("SELECT id FROM claims AS OF SYSTEM TIME '-10s' WHERE shard = 1;"),
	},
	{
		"as-of-system-time", cockroachFile("SELECT id FROM claims AS OF SYSTEM TIME $1::INTERVAL;"),
		cockroachFile("SELECT id FROM claims AS OF SYSTEM TIME '-1m' WHERE shard = $1::INT2;"),
	},
	{
		"family", migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY, FAMILY f (a));"),
		cockroachFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY, FAMILY f (a));"),
	},
	{
		"family", migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 CREATE FAMILY f PRIMARY KEY);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (families INT8 PRIMARY KEY);"),
	},
	{
		"storing", migrationFile("CREATE INDEX IF NOT EXISTS i ON claims (state) STORING (fence);"),
		migrationFile("CREATE INDEX IF NOT EXISTS i ON claims (state) INCLUDE (fence);"),
	},
	{
		"storing", migrationFile("CREATE UNIQUE INDEX IF NOT EXISTS i ON claims (state) COVERING (fence);"),
		cockroachFile("CREATE UNIQUE INDEX IF NOT EXISTS i ON claims (state) STORING (fence);"),
	},
	{
		"storing", migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY, b INT8, UNIQUE (b) STORING (a));"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY, b INT8, UNIQUE (b) INCLUDE (a));"),
	},
	{
		"using-hash", migrationFile("CREATE INDEX IF NOT EXISTS i ON claims (state) USING HASH;"),
		cockroachFile("CREATE INDEX IF NOT EXISTS i ON claims (state) USING HASH;"),
	},
	{
		"using-hash", migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY USING HASH);"),
		cockroachFile("CREATE TABLE IF NOT EXISTS t (a INT8 PRIMARY KEY USING HASH);"),
	},
	{
		"using-hash", migrationFile("CREATE TABLE IF NOT EXISTS t (a INT8, PRIMARY KEY (a) USING HASH);"),
		migrationFile("CREATE TABLE IF NOT EXISTS t (hash INT8, PRIMARY KEY (hash));"),
	},
}
