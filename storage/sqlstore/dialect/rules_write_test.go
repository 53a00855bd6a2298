package dialect

import (
	"fmt"
	"strings"

	"github.com/cockroachdb/cockroachdb-parser/pkg/sql/sem/tree"
)

// checkKind allows only the statement kinds that both databases support and the project uses. That
// excludes SAVEPOINT (some CockroachDB releases lost writes after one), TRUNCATE, CREATE TYPE, and a
// session-wide SET, which CockroachDB does not roll back.
func checkKind(s statement) []string {
	switch n := s.ast.(type) {
	case *tree.Select, *tree.Insert, *tree.Update, *tree.Delete:
		return nil
	case *tree.CreateTable:
		if n.As() {
			return []string{"CREATE TABLE AS: list the columns"}
		}
		return nil
	case *tree.CreateIndex, *tree.AlterTable, *tree.DropTable, *tree.DropIndex:
		return nil
	case *tree.SetVar:
		if n.Local {
			return nil
		}
	}
	return []string{s.ast.StatementTag() + " is not a kind of statement that is used here"}
}

// checkOneMutation allows one change per table, because CockroachDB's planner rejects a second. It
// does allow several plain INSERTs, but no statement here needs that.
func checkOneMutation(s statement) []string {
	var found []string
	count := map[string]int{}
	for _, m := range mutationsOf(s.ast) {
		if count[m.table]++; count[m.table] == 2 {
			found = append(found, fmt.Sprintf("changes table %s more than once", m.table))
		}
	}
	return found
}

// checkMutationAtTop allows a change only as the statement itself or in its top-level WITH.
func checkMutationAtTop(s statement) []string {
	top := map[tree.Statement]bool{s.ast: true}
	if with := withOf(s.ast); with != nil {
		for _, cte := range with.CTEList {
			top[cte.Stmt] = true
		}
	}
	var found []string
	for _, m := range mutationsOf(s.ast) {
		if !top[m.ast] {
			found = append(found, fmt.Sprintf("the change of %s is not in a WITH of the outermost statement", m.table))
		}
	}
	return found
}

func withOf(ast tree.Statement) *tree.With {
	switch n := ast.(type) {
	case *tree.Select:
		return n.With
	case *tree.Insert:
		return n.With
	case *tree.Update:
		return n.With
	case *tree.Delete:
		return n.With
	}
	return nil
}

// checkConflictTarget requires ON CONFLICT to list the columns of one unique index. Without them
// CockroachDB uses all unique indexes, which has produced wrong results. PostgreSQL's PREPARE does not
// detect columns that match no index.
func checkConflictTarget(s statement) []string {
	var found []string
	for _, insert := range nodesOf[*tree.Insert](s.ast) {
		conflict := insert.OnConflict
		if conflict == nil || conflict.IsUpsertAlias() {
			continue
		}
		columns := conflict.Columns.ToStrings()
		name := tableOf(insert.Table)
		switch t := s.schema[name]; {
		case conflict.Constraint != "":
			found = append(found, "ON CONFLICT ON CONSTRAINT: name the columns")
		case len(columns) == 0:
			found = append(found, "ON CONFLICT without columns")
		case conflict.ArbiterPredicate != nil:
			found = append(found, "ON CONFLICT (...) WHERE: a partial index must not arbitrate conflicts")
		case t == nil:
			found = append(found, fmt.Sprintf("no file creates table %s", name))
		case !t.isUnique(columns):
			found = append(found, fmt.Sprintf("ON CONFLICT (%s) is not a unique index of %s", strings.Join(columns, ", "), name))
		}
	}
	return found
}

// checkWriteByKey requires an UPDATE or DELETE to fix the first primary key column, so that it
// touches only the ranges of its rows. See write_by_key_test.go.
func checkWriteByKey(s statement) []string {
	var found []string
	for _, m := range mutationsOf(s.ast) {
		if _, ok := m.ast.(*tree.Insert); ok {
			continue
		}
		t := s.schema[m.table]
		switch {
		case t == nil:
			found = append(found, fmt.Sprintf("no file creates table %s", m.table))
		case len(t.key) == 0: // the rule primary-key reports it
		case m.where == nil:
			found = append(found, fmt.Sprintf("changes all rows of %s", m.table))
		case !fixesColumn(m.where.Expr, target{m.alias, t}, t.key[0]):
			found = append(found, fmt.Sprintf("the WHERE does not set %s.%s, the first column of the primary key, equal to anything",
				m.alias, t.key[0]))
		}
	}
	return found
}

// checkMutationOrder forbids ORDER BY and LIMIT on UPDATE and DELETE, which PostgreSQL lacks. An
// INSERT may order its rows, because that is the order in which it locks keys.
func checkMutationOrder(s statement) []string {
	var found []string
	add := func(table tree.TableExpr, order tree.OrderBy, limit *tree.Limit) {
		if len(order) > 0 || limit != nil {
			found = append(found, fmt.Sprintf("ORDER BY or LIMIT on the change of %s", tableOf(table)))
		}
	}
	for _, m := range mutationsOf(s.ast) {
		switch n := m.ast.(type) {
		case *tree.Update:
			add(n.Table, n.OrderBy, n.Limit)
		case *tree.Delete:
			add(n.Table, n.OrderBy, n.Limit)
		}
	}
	return found
}
