package sqlstore

import (
	"embed"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
)

// Migrations is the schema, for package migrate.
//
//go:embed migrations/*.sql
var Migrations embed.FS

//go:embed queries/*.sql copy/*.sql
var queryFiles embed.FS

// The statements in queries/.
var (
	sqlInsert          = statement("insert")
	sqlInsertFresh     = statement("insert_fresh")
	sqlInsertOne       = statement("insert_one")
	sqlGet             = statement("get")
	sqlBasis           = statement("basis")
	sqlBodies          = statement("bodies")
	sqlBodyPut         = statement("body_put")
	sqlBodyDelete      = statement("body_delete")
	sqlComplete        = statement("complete")
	sqlCompleteOne     = statement("complete_one")
	sqlExtend          = statement("extend")
	sqlRelease         = statement("release")
	sqlAbandon         = statement("abandon")
	sqlBeginAnew       = statement("begin_anew")
	sqlTakeOver        = statement("take_over")
	sqlRenew           = statement("renew")
	sqlRecordOwn       = statement("record_own")
	sqlPutInDoubt      = statement("put_in_doubt")
	sqlResolveComplete = statement("resolve_complete")
	sqlResolveRetry    = statement("resolve_retry")
	sqlSaveProgress    = statement("save_progress")
	sqlSaveSteps       = statement("save_steps")
	sqlSpillSteps      = statement("spill_steps")
	sqlForget          = statement("forget")
	sqlRedate          = statement("redate")
	sqlSlide           = statement("slide")
	sqlRetain          = statement("retain")
	sqlSweepOldest     = statement("sweep_oldest")
	sqlSweepDelete     = statement("sweep_delete")
	sqlLapsed          = statement("lapsed")
	sqlGapMonitored    = statement("gap_monitored")
	sqlGapRegrant      = statement("gap_regrant")
	sqlList            = statement("list")
	sqlListHorizon     = statement("list_horizon")
	sqlListUnfinished  = statement("list_unfinished")
	sqlTallyInDoubt    = statement("tally_in_doubt")
	sqlTallyLeases     = statement("tally_leases")
	sqlTally           = statement("tally")
	sqlPurge           = statement("purge")
	sqlPurgeBodies     = statement("purge_bodies")
	sqlScan            = statement("scan")
	sqlClock           = statement("clock")
	sqlSweepScan       = statement("sweep_scan")
	sqlReady           = statement("ready")
	sqlSize            = statement("size")

	sqlRegistryMetaSeed  = statement("registry_meta_seed")
	sqlRegistryMetaNext  = statement("registry_meta_next")
	sqlRegistryProof     = statement("registry_proof")
	sqlRegistryRowsGet   = statement("registry_rows_get")
	sqlRegistryLabels    = statement("registry_labels")
	sqlRegistryRowsPut   = statement("registry_rows_put")
	sqlRegistryRowsDrop  = statement("registry_rows_drop")
	sqlRegistryAuditPut  = statement("registry_audit_put")
	sqlRegistryAuditSwap = statement("registry_audit_swap")
	sqlRegistryLoad      = statement("registry_load")
	sqlRegistryList      = statement("registry_list")
	sqlRegistryListAll   = statement("registry_list_all")
	sqlRegistryAudit     = statement("registry_audit")
	sqlRegistryAuditAll  = statement("registry_audit_all")
	sqlRegistrySeenPut   = statement("registry_seen_put")
	sqlRegistrySeen      = statement("registry_seen")
	sqlRegistryLease     = statement("registry_lease")
	sqlRegistryLeaseGet  = statement("registry_lease_get")
	sqlRegistryLeaseSave = statement("registry_lease_save")
	sqlRegistryLeaseEnd  = statement("registry_lease_end")
	sqlRegistryLeases    = statement("registry_leases")

	sqlRegistryDocuments    = statement("registry_documents")
	sqlRegistryBasisAliases = statement("registry_basis_aliases")
	sqlRegistryBasisMarks   = statement("registry_basis_marks")
	sqlBasisAliases         = statement("basis_aliases")

	sqlRegistryNotePut    = statement("registry_note_put")
	sqlRegistryNoteRenew  = statement("registry_note_renew")
	sqlRegistryNoteSwap   = statement("registry_note_swap")
	sqlRegistryNoteDrop   = statement("registry_note_drop")
	sqlRegistryNotes      = statement("registry_notes")
	sqlRegistryNotesSweep = statement("registry_notes_sweep")

	sqlActivityGet          = statement("activity_get")
	sqlActivityRange        = statement("activity_range")
	sqlActivityRangeReverse = statement("activity_range_reverse")
	sqlActivityLock         = statement("activity_lock")
	sqlActivityLockAbsent   = statement("activity_lock_absent")
	sqlActivityPut          = statement("activity_put")
	sqlActivityDelete       = statement("activity_delete")
	sqlActivityNames        = statement("activity_names")
	sqlActivityPurge        = statement("activity_purge")
	sqlConsumerNext         = statement("consumer_next")

	sqlLockSearchStored = statement("lock_search_stored")
	sqlLockSearchFree   = statement("lock_search_free")

	sqlEraseRecord    = statement("erase_record")
	sqlEraseHistory   = statement("erase_history")
	sqlEraseConsumers = statement("erase_consumers")
)

// sqlText is a statement's text in each dialect. It is empty for a dialect that does not use it.
type sqlText struct{ cockroach, postgres string }

func (t sqlText) of(d Dialect) string {
	if d == Cockroach {
		return t.cockroach
	}
	return t.postgres
}

// statement loads queries/name.sql, or else name.cockroach.sql and name.postgres.sql, without
// comments. The names of the statements of `warifu store copy` start with their folder, copy/. The
// files are embedded, so a missing one panics at startup.
func statement(name string) sqlText {
	cockroach, postgres := loadFile(name, Cockroach), loadFile(name, Postgres)
	if cockroach.sql == "" && postgres.sql == "" {
		panic("sqlstore: no statement " + name)
	}
	return sqlText{cockroach: hintIndexes(hintPrimaryKey(cockroach.sql), cockroach.indexes), postgres: forceKeyLookup(postgres.sql)}
}

// sqlFile is a file's statement without comments, and the entries of its indexesLine.
type sqlFile struct {
	sql     string
	indexes []string
}

// loadFile returns the zero value if the dialect has no such statement.
func loadFile(name string, d Dialect) sqlFile {
	if !strings.HasPrefix(name, "copy/") {
		name = "queries/" + name
	}
	raw, err := fs.ReadFile(queryFiles, name+".sql")
	if err != nil {
		raw, err = fs.ReadFile(queryFiles, name+"."+string(d)+".sql")
	}
	if err != nil {
		return sqlFile{}
	}
	var body, indexes []string
	for line := range strings.Lines(string(raw)) {
		if entries, ok := strings.CutPrefix(line, indexesLine); ok {
			indexes = append(indexes, strings.Fields(entries)...)
		}
		if !strings.HasPrefix(line, "--") {
			body = append(body, line)
		}
	}
	return sqlFile{sql: strings.TrimSpace(strings.Join(body, "")), indexes: indexes}
}

// shardJoin matches a join condition on the shard, the first column of the primary key.
var shardJoin = regexp.MustCompile(`\b([cr])\.shard = ([ir])\.shard\b`)

// forceKeyLookup rewrites "a.shard = b.shard" as "= ANY (ARRAY[...])", which forces PostgreSQL to
// look up each row by its key. With a plain equality, PostgreSQL may plan a merge join over the
// whole index while the table is empty, and keep that plan as the table grows.
func forceKeyLookup(sql string) string {
	return replaceInLines(sql, ".shard = ", shardJoin, "$1.shard = ANY (ARRAY[$2.shard])")
}

// replaceInLines applies re only to the lines that contain literal. Every process rewrites all
// statements at startup, and a pattern without a literal prefix scans slowly.
func replaceInLines(sql, literal string, re *regexp.Regexp, replacement string) string {
	var out strings.Builder
	for line := range strings.Lines(sql) {
		if strings.Contains(line, literal) {
			line = re.ReplaceAllString(line, replacement)
		}
		out.WriteString(line)
	}
	return out.String()
}

func statementNames() []string {
	files, err := fs.Glob(queryFiles, "*/*.sql")
	if err != nil {
		panic(fmt.Sprintf("sqlstore: %v", err)) // the pattern is a constant
	}
	var names []string
	for _, f := range files {
		name, _, _ := strings.Cut(strings.TrimPrefix(f, "queries/"), ".")
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}
