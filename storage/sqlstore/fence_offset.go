package sqlstore

import (
	"context"
	"fmt"
	"regexp"
	"strconv"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storetime"
)

// A new record's fencing token ("fence") is the store's time in microseconds plus an offset. Fences
// therefore keep increasing even if an event's record is deleted and created again.

// fenceNote names the note (a small document in the registry) that holds the offset, in decimal.
const fenceNote = "store/fence-offset"

// clockFence matches the SQL expression that turns the store's time into a fence.
var clockFence = regexp.MustCompile(`\(extract\(epoch FROM \w+\.at\) \* 1000000\)::INT8`)

// fenceOffset is how far fences run ahead of the database's clock. It is zero unless larger fences
// were already issued: by a clock that was ahead and has been repaired, or by a store whose data
// was copied here. Servers load the offset at startup and in txn.syncClock.
//
// A fixed minimum fence would not work. Until the clock passed that minimum, every new record would
// get it, so an event whose record was deleted would get the same fence again.
type fenceOffset struct {
	micros     int64
	statements map[string]string // maps each statement that generates fences to its text with the offset added
}

func newFenceOffset(micros int64, d Dialect) fenceOffset {
	o := fenceOffset{micros: micros, statements: map[string]string{}}
	for _, name := range statementNames() {
		if sql := statement(name).of(d); clockFence.MatchString(sql) {
			o.statements[sql] = clockFence.ReplaceAllString(sql, fmt.Sprintf("(${0} + %d)", micros))
		}
	}
	return o
}

// apply returns the statement to send in place of sql.
func (o fenceOffset) apply(sql string) string {
	if shifted, ok := o.statements[sql]; ok {
		return shifted
	}
	return sql
}

// noteQuery reads the document of a note, and the database's clock.
func noteQuery(name string, doc *[]byte, now *claim.Time) query {
	args := clockArgs(storetime.Bounds{}, name, registry.NotesBehind(name), int64(1))
	return query{sql: sqlRegistryNotes, args: args, row: func(r row) error {
		*now, *doc = r.time(), r.note().Doc
		return r.end()
	}}
}

func (s *Store) loadFenceOffset(ctx context.Context, t *txn) error {
	var doc []byte
	err := s.send(ctx, t.conn, []query{noteQuery(fenceNote, &doc, new(claim.Time))})
	if sqlState(err) == undefinedTable {
		return nil // the missing table is reported when the schema version is checked
	}
	if err != nil {
		return err
	}
	return s.raiseFenceOffset(doc)
}

// raiseFenceOffset adopts the offset in doc if it exceeds the current one. Calls must not be
// concurrent.
func (s *Store) raiseFenceOffset(doc []byte) error {
	micros, err := parseFenceOffset(doc)
	if micros > s.fences.Load().micros {
		offset := newFenceOffset(micros, s.dialect)
		s.fences.Store(&offset)
	}
	return err
}

func parseFenceOffset(doc []byte) (int64, error) {
	if len(doc) == 0 {
		return 0, nil
	}
	micros, err := strconv.ParseInt(string(doc), 10, 64)
	if err != nil || micros < 0 {
		return 0, fmt.Errorf("%w: note %s is not a number of microseconds", errRow, fenceNote)
	}
	return micros, nil
}
