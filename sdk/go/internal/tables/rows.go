package tables

import (
	"bytes"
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
		text, _ := json.Marshal(rows) //nolint:errchkjson // strings always encode
		return []any{string(text)}
	}
	params := make([]any, len(columns))
	for i, column := range columns {
		params[i] = Array(column)
	}
	return params
}

// Blobs returns the parameter for a list of byte strings. PostgreSQL gets an array. JSON cannot hold bytes, so SQLite gets
// them in one blob, which the statement cuts up.
func Blobs(dialect sqltx.Dialect, values [][]byte) any {
	if dialect == sqltx.DialectSQLite {
		return bytes.Join(values, nil)
	}
	return Array(values)
}

var arrayEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// Array returns an array parameter in text form. Not every driver accepts a slice.
func Array[K Key](keys []K) string {
	size := 0
	for _, key := range keys {
		size += 2*len(key) + 8
	}
	text := append(make([]byte, 0, size), '{')
	for i, key := range keys {
		if i > 0 {
			text = append(text, ',')
		}
		text = append(text, '"')
		if raw, ok := any(key).([]byte); ok {
			text = hex.AppendEncode(append(text, `\\x`...), raw)
		} else {
			text = append(text, arrayEscapes.Replace(string(key))...)
		}
		text = append(text, '"')
	}
	return string(append(text, '}'))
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
