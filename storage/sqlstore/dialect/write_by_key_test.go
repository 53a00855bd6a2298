package dialect

import (
	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree"
	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree/treecmp"
)

// This file analyzes WHERE clauses for the lint rule write-by-key.

// target is the table that a statement changes, with its name in that statement.
type target struct {
	alias string
	table *table
}

// fixesColumn reports whether a required condition equates the column with a value from outside the
// changed row: `c.shard = $1`, `c.shard = i.shard`, `shard = ANY (...)` or `(shard, ...) IN (...)`.
// Conditions under OR or NOT do not count, and neither do ranges.
func fixesColumn(where tree.Expr, t target, column string) bool {
	switch e := where.(type) {
	case *tree.ParenExpr:
		return fixesColumn(e.Expr, t, column)
	case *tree.AndExpr:
		return fixesColumn(e.Left, t, column) || fixesColumn(e.Right, t, column)
	case *tree.ComparisonExpr:
		return equates(e, t, column)
	}
	return false
}

func equates(e *tree.ComparisonExpr, t target, column string) bool {
	switch e.Operator.Symbol {
	case treecmp.EQ:
		return equalityFixes(e.Left, e.Right, t, column) || equalityFixes(e.Right, e.Left, t, column)
	case treecmp.In:
		return mentions(e.Left, t, column) && !t.reads(e.Right)
	case treecmp.Any:
		return e.SubOperator.Symbol == treecmp.EQ && mentions(e.Left, t, column) && !t.reads(e.Right)
	default:
		return false
	}
}

// equalityFixes reports whether left = right fixes the column, directly or as an element of a row
// comparison such as `(shard, id) = ($1, $2)`.
func equalityFixes(left, right tree.Expr, t target, column string) bool {
	left, right = stripParens(left), stripParens(right)
	a, isRow := left.(*tree.Tuple)
	if !isRow {
		return t.isColumn(left, column) && !t.reads(right)
	}
	b, ok := right.(*tree.Tuple)
	if !ok {
		return mentions(left, t, column) && !t.reads(right)
	}
	for i := range min(len(a.Exprs), len(b.Exprs)) {
		if equalityFixes(a.Exprs[i], b.Exprs[i], t, column) {
			return true
		}
	}
	return false
}

// mentions reports whether e is the column, or a row that contains it.
func mentions(e tree.Expr, t target, column string) bool {
	e = stripParens(e)
	if row, ok := e.(*tree.Tuple); ok {
		for _, part := range row.Exprs {
			if t.isColumn(part, column) {
				return true
			}
		}
		return false
	}
	return t.isColumn(e, column)
}

func stripParens(e tree.Expr) tree.Expr {
	for {
		inner, ok := e.(*tree.ParenExpr)
		if !ok {
			return e
		}
		e = inner.Expr
	}
}

// isColumn reports whether e is that column of the target. An unqualified name is the target's if it
// has such a column, because the databases reject an ambiguous name.
func (t target) isColumn(e tree.Expr, column string) bool {
	name, ok := stripParens(e).(*tree.UnresolvedName)
	return ok && !name.Star && name.Parts[0] == column && t.owns(name)
}

func (t target) owns(name *tree.UnresolvedName) bool {
	if name.NumParts == 1 {
		return t.table.has(name.Parts[0])
	}
	return name.Parts[1] == t.alias
}

// reads reports whether e depends on a column of the target, as in `c.shard = c.shard`, which holds
// for every row. In a subquery with its own tables, unqualified names belong to those tables. So do
// all names if one of them shadows the target's alias.
func (t target) reads(e tree.Expr) bool { return t.readsIn(e, false) }

func (t target) readsIn(node any, inner bool) bool {
	found := false
	walk(node, func(n any) bool {
		switch n := n.(type) {
		case *tree.SelectClause:
			if n == node || len(n.From.Tables) == 0 {
				return !found
			}
			if !t.hiddenBy(n.From.Tables) {
				found = found || t.readsIn(n, true)
			}
			return false
		case *tree.UnresolvedName:
			if t.owns(n) && (n.NumParts > 1 || !inner) {
				found = true
			}
		}
		return !found
	})
	return found
}

func (t target) hiddenBy(tables tree.TableExprs) bool {
	for _, table := range tables {
		switch e := table.(type) {
		case *tree.JoinTableExpr:
			if t.hiddenBy(tree.TableExprs{e.Left, e.Right}) {
				return true
			}
		case *tree.ParenTableExpr:
			if t.hiddenBy(tree.TableExprs{e.Expr}) {
				return true
			}
		default:
			if aliasOf(table) == t.alias {
				return true
			}
		}
	}
	return false
}
