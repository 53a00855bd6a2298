package tables

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"strings"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// Rows returns the parameters through which one statement reads any number of rows. The columns have the same
// length, and hold valid UTF-8. PostgreSQL gets an array for each, and SQLite one JSON array of rows.
func Rows(dialect sqltx.Dialect, columns ...[]string) []any {
	if dialect == sqltx.DialectSQLite {
		rows := make([][]string, len(columns[0]))
		for i := range rows {
			for _, column := range columns {
				rows[i] = append(rows[i], column[i])
			}
		}
		text, _ := json.Marshal(rows) // strings always encode
		return []any{string(text)}
	}
	params := make([]any, len(columns))
	for i, column := range columns {
		params[i] = Array(column)
	}
	return params
}

var arrayEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// Array returns an array parameter in text form. Not every driver accepts a slice.
func Array[K Key](keys []K) string {
	var b strings.Builder
	size := 0
	for _, key := range keys {
		size += len(key) + 8 // with room for a few escapes
	}
	b.Grow(size)
	b.WriteByte('{')
	for i, key := range keys {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteByte('"')
		if raw, ok := any(key).([]byte); ok {
			b.WriteString(`\\x` + hex.EncodeToString(raw))
		} else {
			_, _ = arrayEscapes.WriteString(&b, string(key)) // a Builder never fails
		}
		b.WriteByte('"')
	}
	b.WriteByte('}')
	return b.String()
}

// Each runs a query, and calls scan for each row.
func Each(ctx context.Context, tx sqltx.Tx, query string, args []any, scan func(sqltx.Row) error) error {
	rows, err := tx.Query(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}
