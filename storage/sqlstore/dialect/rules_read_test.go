package dialect

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/parser"
	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree"
	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree/treebin"
	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree/treecmp"
	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/types"
)

// allowedFunctions behave the same on PostgreSQL and CockroachDB. The keys are the parser's names:
// current_timestamp is a separate function, and AT TIME ZONE is timezone.
var allowedFunctions = map[string]string{
	"now":             "fixed for the transaction; the only clock that decisions use",
	"length":          "characters of TEXT and bytes of BYTEA, on both",
	"octet_length":    "bytes of both",
	"greatest":        "ignores NULL on both; used for fencing tokens",
	"least":           "ignores NULL on both",
	"coalesce":        "standard",
	"nullif":          "standard",
	"unnest":          "how a batch is passed; both pad shorter arrays with NULLs, in FROM and in a select list",
	"array_length":    "of dimension 1; NULL for an empty array on both",
	"array_position":  "counts from 1 on both, like a subscript",
	"string_agg":      "ordered by its ORDER BY on both; NULL for no rows",
	"count":           "INT8 on both",
	"min":             "standard",
	"max":             "standard",
	"version":         "starts with the product's name on both; only to tell them apart",
	"sum":             "returns DECIMAL for INT8 on both: cast it",
	"extract":         "DOUBLE PRECISION on one, NUMERIC on the other: cast it",
	"current_setting": "for the checks at the start; an unknown name is an error on both",
	"strpos":          "the parser's name for position(x IN y), which both have for BYTEA",
	"substring":       "counts bytes of BYTEA from 1, on both",
}

// checkFunctions allows only allowedFunctions. That excludes clock_timestamp (it differs per row and
// node), advisory locks (some do nothing on CockroachDB) and crdb_internal.
func checkFunctions(s statement) []string {
	var found []string
	walk(s.ast, func(n any) bool {
		var name string
		switch n := n.(type) {
		case *tree.FuncExpr:
			name = strings.ToLower(n.Func.String())
		case *tree.CoalesceExpr:
			name = strings.ToLower(n.Name) // also IFNULL
		case *tree.NullIfExpr:
			name = "nullif"
		case *tree.IfExpr:
			name = "if"
		case *tree.IfErrExpr:
			name = "iferror"
		default:
			return true
		}
		if allowedFunctions[name] == "" {
			found = append(found, fmt.Sprintf("%s() is not in allowedFunctions", name))
		}
		return true
	})
	return found
}

// checkNoStar forbids * except in count(*), because adding a column breaks such a prepared statement.
func checkNoStar(s statement) []string {
	var found []string
	star := func() { found = append(found, "* instead of columns") }
	var visit func(n any) bool
	visit = func(n any) bool {
		switch n := n.(type) {
		case *tree.FuncExpr:
			if isCountStar(n) {
				walk(n.Filter, visit)
				return false
			}
		case tree.UnqualifiedStar, *tree.UnqualifiedStar, *tree.AllColumnsSelector, *tree.TupleStar:
			star()
		case *tree.UnresolvedName:
			if n.Star {
				star()
			}
		}
		return true
	}
	walk(s.ast, visit)
	return found
}

func isCountStar(f *tree.FuncExpr) bool {
	if strings.ToLower(f.Func.String()) != "count" || len(f.Exprs) != 1 {
		return false
	}
	_, ok := f.Exprs[0].(tree.UnqualifiedStar)
	return ok
}

// checkNoLocking forbids locking clauses; writes use compare-and-set instead. On CockroachDB, FOR UPDATE
// is best effort under SERIALIZABLE, and SKIP LOCKED can skip rows that are not locked.
func checkNoLocking(s statement) []string {
	for _, n := range nodesOf[*tree.LockingItem](s.ast) {
		return []string{strings.TrimSpace(tree.AsString(n)) + ": write with a condition instead"}
	}
	return nil
}

// checkAnyArraySubquery forbids ANY (ARRAY(SELECT ...)). CockroachDB evaluates the subquery after
// planning, so its result cannot constrain the scan.
func checkAnyArraySubquery(s statement) []string {
	for _, n := range nodesOf[*tree.ComparisonExpr](s.ast) {
		if _, ok := stripParens(n.Right).(*tree.ArrayFlatten); ok {
			return []string{"ANY (ARRAY(SELECT ...)) scans the table: pass the keys as a parameter"}
		}
	}
	return nil
}

// checkNotInSubquery forbids NOT IN (SELECT ...). If a value may be NULL, CockroachDB compares every pair of rows.
func checkNotInSubquery(s statement) []string {
	for _, n := range nodesOf[*tree.ComparisonExpr](s.ast) {
		if _, ok := stripParens(n.Right).(*tree.Subquery); ok && (n.Operator.Symbol == treecmp.NotIn || n.Operator.Symbol == treecmp.All) {
			return []string{"NOT IN (SELECT ...) can be planned as a cross join: use EXCEPT, GROUP BY or NOT EXISTS"}
		}
	}
	return nil
}

// checkFirstCast requires a cast on the first use of $n, from which PostgreSQL takes its type.
func checkFirstCast(s statement) []string {
	var found, seen []string
	for i, token := range s.tokens {
		if token.TokenID != parser.PLACEHOLDER || slices.Contains(seen, token.Str) {
			continue
		}
		seen = append(seen, token.Str)
		if i+1 >= len(s.tokens) || s.tokens[i+1].TokenID != parser.TYPECAST {
			found = append(found, fmt.Sprintf("the first use of $%s is not $%s::TYPE", token.Str, token.Str))
		}
	}
	return found
}

// checkCastsAgree requires the same cast on every use of $n. Otherwise CockroachDB infers the type
// from the first use that it visits, which need not be the first in the text.
func checkCastsAgree(s statement) []string {
	var found []string
	casts := map[tree.PlaceholderIdx]string{}
	use := func(p *tree.Placeholder, cast string) {
		if first, ok := casts[p.Idx]; ok && first != cast {
			found = append(found, fmt.Sprintf("%s has the casts %q and %q: give all its uses the same", p, first, cast))
		}
		casts[p.Idx] = cast
	}
	walk(s.ast, func(n any) bool {
		switch n := n.(type) {
		case *tree.CastExpr:
			if p, ok := n.Expr.(*tree.Placeholder); ok {
				use(p, n.Type.SQLString())
				return false
			}
		case *tree.Placeholder:
			use(n, "")
		}
		return true
	})
	return found
}

// allowedTypes have the same size and meaning on both databases. These are the parser's names: BYTES
// is BYTEA, and STRING is TEXT. INT is excluded, because it has 4 bytes on one and 8 on the other.
var allowedTypes = []string{"INT2", "INT8", "BYTES", "STRING", "UUID", "BOOL", "TIMESTAMPTZ", "INTERVAL"}

func checkTypes(s statement) []string {
	var found []string
	for _, use := range nodesOf[typeUse](s.ast) {
		name := use.SQLString()
		known, ok := tree.GetStaticallyKnownType(use.ResolvableTypeReference)
		if ok && isCollated(known) {
			continue // checkCollate reports it
		}
		if !ok || !slices.Contains(allowedTypes, strings.TrimSuffix(name, "[]")) {
			found = append(found, fmt.Sprintf("type %s is not in allowedTypes", name))
		}
	}
	return found
}

// systemColumns exist or have a meaning on only one database. The parser treats them as ordinary columns.
var systemColumns = []string{
	"xmin", "xmax", "cmin", "cmax", "ctid", "oid", "tableoid",
	"crdb_internal_mvcc_timestamp", "crdb_internal_origin_id", "crdb_internal_origin_timestamp",
}

func checkSystemColumns(s statement) []string {
	var found []string
	walk(s.ast, func(n any) bool {
		switch n := n.(type) {
		case *tree.UnresolvedName:
			if slices.Contains(systemColumns, n.Parts[0]) {
				found = append(found, fmt.Sprintf("%s is a system column", n))
			}
		case *tree.TableName:
			if n.Schema() == "crdb_internal" {
				found = append(found, fmt.Sprintf("%s is closed to clients", n))
			}
		}
		return true
	})
	return found
}

// checkCollate allows COLLATE only in PostgreSQL's files. CockroachDB compares TEXT by bytes, has no
// "C" collation, and treats collated text as a different type.
func checkCollate(s statement) []string {
	var found []string
	walk(s.ast, func(n any) bool {
		switch n := n.(type) {
		case *tree.CollateExpr:
			found = append(found, "COLLATE in an expression")
		case *tree.AlterTableAlterColumnType:
			if n.Collation != "" {
				found = append(found, "COLLATE of a column")
			}
		case typeUse:
			if known, ok := tree.GetStaticallyKnownType(n.ResolvableTypeReference); ok && isCollated(known) {
				found = append(found, "COLLATE of a column")
			}
		}
		return true
	})
	return found
}

func isCollated(t *types.T) bool {
	if t.Family() == types.ArrayFamily {
		t = t.ArrayContents()
	}
	return t.Family() == types.CollatedStringFamily
}

// checkDivision forbids division; do it in Go. Dividing integers yields an integer on PostgreSQL and a
// decimal on CockroachDB.
func checkDivision(s statement) []string {
	for _, n := range nodesOf[*tree.BinaryExpr](s.ast) {
		if n.Operator.Symbol == treebin.Div || n.Operator.Symbol == treebin.FloorDiv {
			return []string{fmt.Sprintf("divides: %s", n)}
		}
	}
	return nil
}
