package inbox

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/tables"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// record is a row of the inbox table.
type record struct {
	origin recordOrigin
	first  *entry // the first copy of its event in the transaction

	digests  string
	stored   warifu.Stored
	metadata string // as stored, unless stored has it
}

type recordOrigin uint8

const (
	absent recordOrigin = iota
	insertedNow
	existing
)

// insert adds the records that do not exist, and passes their keys to the callback. They have no outcome, unless presume is
// set and the database can forbid a commit. PostgreSQL also gets this process's time, as a check on the database's clock.
func (a *applyCall) insert(ctx context.Context, entries []*entry, presume bool, inserted func(key []byte)) error {
	n := len(entries)
	consumers, ids, digests := make([]string, n), make([]string, n), make([]string, n)
	for i, e := range entries {
		consumers[i], ids[i], digests[i] = e.event.Consumer, e.event.ID, e.digests
	}
	args := []any{tables.Blobs(a.tx.Dialect(), keysOf(entries)), a.in.tenant, a.in.cfg.Retention.Microseconds()}
	if a.tx.Dialect() == sqltx.DialectPostgres { // SQLite runs in this process, so it has no separate clock to check
		args = append(args, time.Now().Add(-clockTolerance), presume)
	}
	args = append(args, tables.Rows(a.tx.Dialect(), consumers, ids, digests)...)
	var returned []byte
	var outcome int64
	into := []any{&returned, &outcome, (*dbTime)(&a.began), &a.synchronous}
	return tables.Each(ctx, a.tx, a.statements.insert, args, func(row sqltx.Row) error {
		if err := row.Scan(into...); err != nil {
			return err
		}
		a.presumed = warifu.Outcome(outcome) //nolint:gosec // 0 or 1
		for key := range slices.Chunk(returned, sha256.Size) {
			inserted(key)
		}
		return nil
	})
}

// get fills in the records that exist.
func (a *applyCall) get(ctx context.Context, entries []*entry, records map[string]*record) error {
	var found [][]byte
	err := tables.Each(ctx, a.tx, a.statements.get, []any{tables.Blobs(a.tx.Dialect(), keysOf(entries))}, func(row sqltx.Row) error {
		var r record
		var key []byte
		var outcome, omitted int64
		s := &r.stored
		if err := row.Scan(&key, &r.digests, &outcome, &omitted, &s.ContentType, &r.metadata, &s.Body, (*dbTime)(&s.CompletedAt), &a.synchronous); err != nil {
			return err
		}
		s.Outcome, s.Omitted = warifu.Outcome(outcome), warifu.Omission(omitted) //nolint:gosec // the table checks one, and the other was an Omission
		r.first = records[string(key)].first
		*records[string(key)], found = r, append(found, key)
		return nil
	})
	if err == nil && a.synchronous { // so that tx commits only once the records are on the standby
		found, err = a.lock(ctx, a.tx, found)
	}
	for _, key := range found {
		records[string(key)].origin = existing
	}
	return err
}

func keysOf(entries []*entry) [][]byte {
	keys := make([][]byte, len(entries))
	for i, e := range entries {
		keys[i] = e.key
	}
	return keys
}

// lock locks the records' rows, to make the commit of tx wait for PostgreSQL's synchronous standby.
// A record can be visible before it has reached the standby, and a failover would then lose it. A
// transaction that only reads does not wait, but a row lock counts as a write. lock returns
// those of the keys that have a record.
func (a *applyCall) lock(ctx context.Context, tx sqltx.Tx, keys [][]byte) (locked [][]byte, err error) {
	err = tables.Each(ctx, tx, a.statements.lock, []any{tables.Array(keys)}, func(row sqltx.Row) error {
		locked = append(locked, nil)
		return row.Scan(&locked[len(locked)-1])
	})
	if err != nil {
		return nil, err
	}
	return locked, nil
}

// replay returns the result for a duplicate. It compares the digests first, so a delivery with
// different content learns nothing about the record. A corrupt record is an error and is never
// treated as absent.
func (r *record) replay(given []warifu.Digest) warifu.BatchResult {
	switch same, err := digestsMatch(r.digests, given); {
	case err != nil:
		return warifu.BatchResult{Err: err}
	case !same:
		return warifu.BatchResult{Err: warifu.ErrMismatch}
	case r.stored.Outcome == warifu.NoOutcome:
		return warifu.BatchResult{Err: ErrUnfinished}
	}
	stored := r.stored
	if r.metadata != "" {
		if err := json.Unmarshal([]byte(r.metadata), &stored.Metadata); err != nil {
			return warifu.BatchResult{Err: fmt.Errorf("decode the record's metadata: %w", err)}
		}
	}
	return warifu.BatchResult{Result: warifu.Result{Stored: stored, Replayed: true, Accepted: true}}
}

// complete stores the outcomes in the records that this transaction inserted.
func (a *applyCall) complete(ctx context.Context) error {
	var changed []*entry
	for _, e := range a.inserted {
		done := cmp.Or(e.rejection, &e.done)
		s := warifu.Stored{
			Outcome: cmp.Or(done.Outcome, warifu.Succeeded), Body: done.Body, ContentType: done.ContentType, Metadata: done.Metadata, CompletedAt: a.began,
		}
		if s.Outcome != a.presumed || len(s.Body) > 0 || s.ContentType != "" || len(s.Metadata) > 0 {
			changed = append(changed, e)
		}
		if len(s.Body) > a.in.cfg.MaxBody {
			s.Body, s.Omitted = nil, warifu.TooLarge
		}
		e.out = warifu.BatchResult{Result: warifu.Result{Stored: s, Applied: true, Accepted: true}}
	}
	if err := a.allowCommit(ctx); err != nil || len(changed) == 0 {
		return err
	}
	statement, args := a.completeStatement(changed)
	n, err := a.tx.Exec(ctx, statement, args...)
	if err != nil {
		return fmt.Errorf("store the outcome: %w", err)
	}
	if n != int64(len(changed)) {
		return errors.New("store the outcome: the record is missing; " +
			"the handler must not end the transaction or roll back to an earlier savepoint")
	}
	return nil
}

func (a *applyCall) completeStatement(entries []*entry) (statement string, args []any) {
	if s := &entries[0].out.Stored; len(entries) == 1 {
		return a.statements.complete, []any{
			entries[0].key, int64(s.Outcome), int64(s.Omitted), s.ContentType, encodeMetadata(s.Metadata), s.Body, int64(a.presumed),
		}
	}
	dialect, start := a.tx.Dialect(), 1
	bodies, columns := make([][]byte, len(entries)), make([][]string, 6)
	for n, e := range entries {
		s := &e.out.Stored
		for i, value := range [...]string{
			strconv.Itoa(int(s.Outcome)), strconv.Itoa(int(s.Omitted)), s.ContentType, encodeMetadata(s.Metadata),
			strconv.Itoa(start), strconv.Itoa(len(s.Body)),
		} {
			columns[i] = append(columns[i], value)
		}
		bodies[n], start = s.Body, start+len(s.Body)
	}
	if dialect == sqltx.DialectPostgres { // its bodies are an array
		columns = columns[:4]
	}
	args = []any{tables.Blobs(dialect, keysOf(entries)), tables.Blobs(dialect, bodies), int64(a.presumed)}
	return a.statements.completeMany, append(args, tables.Rows(dialect, columns...)...)
}

func encodeMetadata(metadata map[string]string) string {
	if len(metadata) == 0 {
		return ""
	}
	text, _ := json.Marshal(metadata) //nolint:errchkjson // strings always encode
	return string(text)
}

// dbTime scans a PostgreSQL timestamp, or Unix milliseconds from SQLite.
type dbTime time.Time

func (d *dbTime) Scan(src any) error {
	switch v := src.(type) {
	case time.Time:
		*d = dbTime(v)
	case int64:
		*d = dbTime(time.UnixMilli(v).UTC())
	default:
		return fmt.Errorf("unsupported timestamp type %T", src)
	}
	return nil
}

// encodeDigests returns a JSON object that maps each scheme to its hex digest, so that operators
// can read the column. The text is what json.Marshal gives for that map, which would cost a batch more.
func encodeDigests(digests []warifu.Digest) string {
	if len(digests) > 1 {
		digests = slices.SortedFunc(slices.Values(digests), func(a, b warifu.Digest) int { return cmp.Compare(a.Scheme, b.Scheme) })
	}
	text := append(make([]byte, 0, 128), '{')
	for i, d := range digests {
		if i > 0 {
			text = append(text, ',')
		}
		scheme, _ := json.Marshal(d.Scheme) //nolint:errchkjson // strings always encode
		text = append(text, scheme...)
		text = append(hex.AppendEncode(append(text, ':', '"'), d.Value), '"')
	}
	return string(append(text, '}'))
}

// digestsMatch reports whether a delivery has the stored event's content. The two must share at
// least one scheme and agree on every shared scheme, unless neither has any digests.
func digestsMatch(stored string, given []warifu.Digest) (bool, error) {
	if stored == encodeDigests(given) { // the usual duplicate needs no parsing
		return true, nil
	}
	var byScheme map[string]string
	if err := json.Unmarshal([]byte(stored), &byScheme); err != nil {
		return false, fmt.Errorf("decode the record's digests: %w", err)
	}
	common := 0
	for _, d := range given {
		value, ok := byScheme[d.Scheme]
		if !ok {
			continue
		}
		if value != hex.EncodeToString(d.Value) {
			return false, nil
		}
		common++
	}
	return common > 0 || len(byScheme) == 0 && len(given) == 0, nil
}
