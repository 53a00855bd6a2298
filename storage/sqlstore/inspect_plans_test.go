package sqlstore

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Plans modelled on those of PostgreSQL 15, without unused fields: get with all indexes, get without the primary
// key, and sweep_delete and body_delete on an empty table whose second index also started with shard.
const (
	planGet = `[{"Plan": {"Node Type": "Nested Loop", "Join Type": "Left", "Inner Unique": true, "Plans": [
  {"Node Type": "Function Scan", "Parent Relationship": "Outer", "Alias": "i"},
  {"Node Type": "Index Scan", "Parent Relationship": "Inner", "Scan Direction": "Forward", "Index Name": "claim_records_pkey", "Relation Name": "claim_records", "Alias": "c",
   "Index Cond": "((shard = i.shard) AND (key = i.key))"}]}}]`
	planGetWithoutKey = `[{"Plan": {"Node Type": "Nested Loop", "Join Type": "Left", "Inner Unique": false,
  "Join Filter": "((c.shard = i.shard) AND (c.key = i.key))", "Plans": [
  {"Node Type": "Function Scan", "Parent Relationship": "Outer", "Alias": "i"},
  {"Node Type": "Materialize", "Parent Relationship": "Inner", "Plans": [
   {"Node Type": "Seq Scan", "Parent Relationship": "Outer", "Relation Name": "claim_records", "Alias": "c"}]}]}}]`
	planSweepDelete = `[{"Plan": {"Node Type": "ModifyTable", "Operation": "Delete", "Relation Name": "claim_records", "Alias": "c", "Plans": [
  {"Node Type": "Nested Loop", "Join Type": "Semi", "Plans": [
   {"Node Type": "Bitmap Heap Scan", "Relation Name": "claim_records", "Alias": "c", "Recheck Cond": "(expires_at <= ($1 - $6))", "Plans": [
    {"Node Type": "Bitmap Index Scan", "Index Name": "claim_records_expiry_idx", "Index Cond": "(expires_at <= ($1 - $6))"}]},
   {"Node Type": "Function Scan", "Alias": "i"}]}]}}]`
	planBodyDelete = `[{"Plan": {"Node Type": "ModifyTable", "Operation": "Delete", "Relation Name": "claim_bodies", "Alias": "r", "Plans": [
  {"Node Type": "Nested Loop", "Join Type": "Anti", "Plans": [
   {"Node Type": "Index Scan", "Index Name": "claim_bodies_pkey", "Relation Name": "claim_bodies", "Alias": "r",
    "Index Cond": "((shard = i.shard) AND (key = i.key))"},
   {"Node Type": "Index Scan", "Index Name": "claim_records_expiry_idx", "Relation Name": "claim_records", "Alias": "c", "Index Cond": "(shard = r.shard)"}]}]}}]`
)

// A full scan reads a whole table or index. A wide scan uses too few of an index's columns.
func TestPostgresScansFindsFullAndWideScans(t *testing.T) {
	t.Parallel()
	leases := func(cond string) string {
		return strings.NewReplacer("claim_records_pkey", "claim_records_leased_idx", "((shard = i.shard) AND (key = i.key))", cond).Replace(planGet)
	}
	for _, c := range []struct {
		name, text string
		full, wide []string
	}{
		{"by key", planGet, nil, nil},
		{"by nothing", planGetWithoutKey, []string{"claim_records"}, nil},
		{"by expiry without the shard", planSweepDelete, nil, []string{"claim_records_expiry_idx"}},
		{"by shard alone", planBodyDelete, nil, []string{"claim_records_expiry_idx"}},
		{"all of an index", strings.Replace(planGet, `"Index Cond"`, `"Filter"`, 1), []string{"claim_records_pkey"}, nil},
		{"the expiry index in order", strings.NewReplacer("claim_records_pkey", "claim_records_expiry_idx", "(shard = i.shard)", "(expiry_shard = $3)", "key = i.key", "expires_at <= $1").Replace(planGet), nil, nil},
		{"by a range instead of by key", strings.Replace(planGet, "key = i.key", "key >= $2", 1), nil, []string{"claim_records_pkey"}},
		{"by key without the shard", strings.Replace(planGet, "(shard = i.shard) AND ", "", 1), nil, []string{"claim_records_pkey"}},
		{"all leases of a tenant", leases("(lease_tenant = $1)"), nil, []string{"claim_records_leased_idx"}},
		{"leases of both policies", leases("((lease_tenant = $1) AND (lease_until > $2))"), nil, []string{"claim_records_leased_idx"}},
		{"leases of one policy", leases("((lease_tenant = $1) AND (hold = true))"), nil, nil},
		{"one state of a tenant", strings.NewReplacer("claim_records_pkey", "claim_records_unfinished_idx", "shard = i.shard", "state = 3").Replace(planGet), nil, nil},
		{"another table", strings.Replace(planGetWithoutKey, `"claim_records"`, `"pg_class"`, 1), nil, nil},
	} {
		got, err := postgresScans(c.text, true)
		if err != nil || !slices.Equal(got.full, c.full) || !slices.Equal(got.wide, c.wide) {
			t.Errorf("%s: scans = %+v, %v; want full %v and wide %v", c.name, got, err, c.full, c.wide)
		}
	}
	for _, text := range []string{"", "[]", "{}", "[{}]", `[{"Plan": {}}]`, "Nested Loop  (cost=0.14..8.2)", planGet + "x"} {
		if got, err := postgresScans(text, true); err == nil {
			t.Errorf("%q was accepted as a plan: %+v", text, got)
		}
	}
}

// These CockroachDB plans follow its documentation of EXPLAIN. They were not captured from a cluster.
const (
	cockroachGet = `distribution: local
vectorized: true

• lookup join (left outer)
│ estimated row count: 2
│ table: claim_records@claim_records_pkey
│ equality: (shard, key) = (shard, key)
│ equality cols are key
│
└── • project set
    │ estimated row count: 2
    │
    └── • emptyrow`
	cockroachInsert = `distribution: full
vectorized: true

• insert
│ into: claim_records(shard, key)
│ auto commit
│ arbiter indexes: claim_records_pkey
│
└── • hash join (right anti)
    │ equality: (shard, key) = (shard, key)
    │
    ├── • scan
    │     missing stats
    │     table: claim_records@claim_records_pkey
    │     spans: FULL SCAN
    │
    └── • project set`
	cockroachSweep = `distribution: local
vectorized: true

• scan
  table: claim_records@claim_records_expiry_idx
  spans: [/1/'2026-01-01 00:00:00+00:00' - /1/'2026-01-02 00:00:00+00:00']
  limit: 1000`
)

func TestCockroachScansFindsFullScansOfOurTables(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, text string
		full       []string
	}{
		{"look-up", cockroachGet, nil},
		{"a range", cockroachSweep, nil},
		{"the arbiter check reads all", cockroachInsert, []string{"claim_records@claim_records_pkey"}},
		{"all, with a soft limit", strings.Replace(cockroachInsert, "FULL SCAN", "FULL SCAN (SOFT LIMIT)", 1), []string{"claim_records@claim_records_pkey"}},
		{"all of an index", strings.Replace(cockroachSweep, "[/1/", "FULL SCAN [", 1), []string{"claim_records@claim_records_expiry_idx"}},
		{"all of another table", strings.ReplaceAll(cockroachInsert, "table: claim_records@claim_records_pkey", "table: jobs@primary"), nil},
		{"all of a registry table", strings.ReplaceAll(cockroachInsert, "claim_records@claim_records_pkey", "registry_notes@registry_notes_pkey"), []string{"registry_notes@registry_notes_pkey"}},
		{"all of something unnamed", strings.Replace(cockroachInsert, "    │     table: claim_records@claim_records_pkey\n", "", 1), []string{"claim_records"}},
	} {
		got, err := cockroachScans(c.text)
		if err != nil || !slices.Equal(got.full, c.full) || got.wide != nil {
			t.Errorf("%s: scans = %+v, %v; want full %v", c.name, got, err, c.full)
		}
	}
	for _, text := range []string{"", "Index Scan using claim_records_pkey on claim_records c", "spans: FULL SCAN", "• group (scalar)\n└── • norows", "• update\n│ table: claim_records\n└── • norows"} {
		if got, err := cockroachScans(text); err == nil {
			t.Errorf("%q was accepted as a plan: %+v", text, got)
		}
	}
}

func TestPlanCheckCoversEveryClaimStatement(t *testing.T) {
	t.Parallel()
	for _, d := range []Dialect{Postgres, Cockroach} {
		got := claimStatements(d)
		want := []string{
			"abandon", "basis", "basis_aliases", "begin_anew", "bodies", "body_delete", "body_put", "complete", "consumer_next", "erase_history", "erase_record", "extend", "forget", "get", "insert", "lapsed", "list", "list_horizon",
			"list_unfinished",
			"purge", "purge_bodies", "put_in_doubt", "record_own", "redate", "registry_note_put", "registry_notes", "release", "renew", "resolve_complete", "resolve_retry", "retain", "save_progress", "save_steps", "scan", "slide", "sweep_delete", "sweep_oldest", "sweep_scan", "take_over", "tally",
			"tally_in_doubt", "tally_leases",
		}
		want = append(want, "copy/read_claims", "copy/write_results")
		if d == Postgres {
			want = append(want, "complete_one", "insert_fresh", "insert_one")
		} else {
			want = append(want, "copy/write_claims", "gap_monitored", "gap_regrant", "lock_search_free", "lock_search_stored")
		}
		slices.Sort(want)
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", d, got, want)
		}
		for _, name := range got {
			if _, err := exampleArgs(statement(name).of(d)); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

func TestCockroachStatementsNameTheirIndexes(t *testing.T) {
	t.Parallel()
	table := regexp.MustCompile(`(\S+)\s+(?:claim_records|claim_bodies|registry_\w+)\b(@\{FORCE_INDEX=\w+,(?:NO|AVOID)_FULL_SCAN\})?`)
	for _, name := range claimStatements(Cockroach) {
		for _, m := range table.FindAllStringSubmatch(statement(name).cockroach, -1) {
			if inserts, hinted := m[1] == "INTO", m[2] != ""; inserts == hinted {
				t.Errorf("%s has %q; want an index hint on every table except an INSERT's target", name, m[0])
			}
		}
	}
}

func TestHintIndexesHintsOnlyTheListedTables(t *testing.T) {
	t.Parallel()
	const sql = "SELECT 1 FROM registry_meta AS m\n  LEFT JOIN registry_rows AS r ON true JOIN registry_seen AS s ON true"
	const want = "SELECT 1 FROM registry_meta@{FORCE_INDEX=registry_meta_pkey,AVOID_FULL_SCAN} AS m\n" +
		"  LEFT JOIN registry_rows@{FORCE_INDEX=registry_rows_revision_idx,AVOID_FULL_SCAN} AS r ON true JOIN registry_seen AS s ON true"
	if got := hintIndexes(sql, []string{"registry_meta@registry_meta_pkey", "registry_rows@registry_rows_revision_idx"}); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestExampleArgsFollowTheParameterCasts(t *testing.T) {
	t.Parallel()
	const sql = "SELECT $2::TEXT[], $1::INT8 WHERE $1 > 2 AND $11::BOOL[] IS NULL"
	types := parameterTypes(sql)
	if len(types) != 11 || types[0] != "INT8" || types[1] != "TEXT[]" || types[2] != "" || types[10] != "BOOL[]" {
		t.Errorf("types = %q, want 11, with INT8, TEXT[] and BOOL[] for $1, $2 and $11", types)
	}
	if got, err := exampleArgs(sql); err == nil {
		t.Errorf("exampleArgs = %s, want an error for a parameter without a type", got)
	}
	got, err := exampleArgs("SELECT $2::TEXT[], $1::INT8 WHERE $1 > 2")
	if err != nil || !slices.Equal(got, []any{"1", "{a,b}"}) {
		t.Errorf("exampleArgs = %s, %v; want 1 and {a,b}", got, err)
	}
}
