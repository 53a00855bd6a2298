package dialect

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree"
	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree/treecmp"
)

// checkIndexHints validates index hints. CockroachDB rejects a missing index, or a partial index
// whose predicate it cannot prove. It substitutes constants first, after which a predicate with
// arithmetic or CASE may no longer match.
func checkIndexHints(s statement) (found []string) {
	for _, clause := range nodesOf[*tree.SelectClause](s.ast) {
		for _, from := range clause.From.Tables {
			if e, ok := from.(*tree.AliasedTableExpr); ok && e.IndexFlags != nil {
				if text := checkHint(s, e, clause.Where); text != "" {
					found = append(found, fmt.Sprintf("index %s: %s", e.IndexFlags.Index, text))
				}
			}
		}
	}
	return found
}

func checkHint(s statement, e *tree.AliasedTableExpr, where *tree.Where) string {
	t := s.schema[tree.AsString(e.Expr)]
	if t == nil || t.indexes[string(e.IndexFlags.Index)] == nil {
		return "no migration creates it"
	}
	predicate := t.indexes[string(e.IndexFlags.Index)].Predicate
	switch {
	case s.portable():
		return "a hint outside of *.cockroach.sql"
	case !e.IndexFlags.NoFullScan || where == nil:
		return "needs NO_FULL_SCAN and a WHERE clause"
	case predicate == nil:
		return ""
	case len(nodesOf[*tree.BinaryExpr](predicate))+len(nodesOf[*tree.CaseExpr](predicate)) > 0:
		return "its predicate has arithmetic or CASE"
	}
	var given []string
	for _, condition := range conjuncts(where.Expr) {
		given = append(given, strings.ReplaceAll(tree.AsString(condition), aliasOf(e)+".", ""))
	}
	for _, needed := range conjuncts(predicate) {
		if !implies(given, needed) {
			return "the statement lacks the condition " + tree.AsString(needed)
		}
	}
	return ""
}

func conjuncts(e tree.Expr) []tree.Expr {
	if and, ok := stripParens(e).(*tree.AndExpr); ok {
		return append(conjuncts(and.Left), conjuncts(and.Right)...)
	}
	return []tree.Expr{stripParens(e)}
}

// implies accepts the needed condition itself, or an equality with one value of its IN list.
func implies(given []string, needed tree.Expr) bool {
	if in, ok := needed.(*tree.ComparisonExpr); ok && in.Operator.Symbol == treecmp.In {
		equal := func(value tree.Expr) bool { return slices.Contains(given, fmt.Sprintf("%s = %s", in.Left, value)) }
		if list, ok := in.Right.(*tree.Tuple); ok && slices.ContainsFunc(list.Exprs, equal) {
			return true
		}
	}
	return slices.Contains(given, tree.AsString(needed))
}

// hinted returns fixture files: a partial index i with the predicate, and a query that has the index
// hint and the WHERE condition.
func hinted(predicate, hint, where string) map[string]string {
	files := cockroachFile("SELECT c.id FROM claims@{FORCE_INDEX=" + hint + "} AS c WHERE c.fence = 1 AND " + where)
	files["migrations/002_x.sql"] = "-- Why: it is a fixture.\nCREATE INDEX IF NOT EXISTS i ON claims (fence) WHERE " + predicate
	return files
}

// Each fixture is the rule's name, SQL that breaks it, and SQL that does not.
var indexFixtures = []fixture{
	{"index-hints", hinted("state + 0 = 1", "i,NO_FULL_SCAN", "c.state + 0 = 1"), hinted("state = 1", "i,NO_FULL_SCAN", "c.state = 1")},
	{"index-hints", hinted("state IN (2, 3)", "i,NO_FULL_SCAN", "c.state = 1"), hinted("state IN (2, 3)", "i,NO_FULL_SCAN", "c.state = 3")},
	// The good statements have the hint that package sqlstore adds when it loads a file.
	{
		"index-hints", hinted("state = 1", "missing,NO_FULL_SCAN", "c.state = 1"),
		cockroachFile("UPDATE claims@{FORCE_INDEX=claims_pkey,AVOID_FULL_SCAN} AS c SET state = 2 WHERE c.shard = 1"),
	},
	{
		"index-hints", hinted("state = 1", "i", "c.state = 1"),
		cockroachFile("DELETE FROM claims@{FORCE_INDEX=claims_pkey,AVOID_FULL_SCAN} AS c WHERE c.shard = 1"),
	},
}
