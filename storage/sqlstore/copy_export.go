package sqlstore

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/warifu/warifu/internal/claimrow"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/transfer"
)

// This file exports a SQL store so that it can be copied to another store. It reads each table page
// by page, and passes the rows on in batches of limited size. Each batch has a cursor from which an
// interrupted export can resume.

// registryPage is the number of registry rows per page. They fit in one batch even at their maximum
// size.
const registryPage = transfer.BatchBytes / registry.DocumentMax

// activityPageBytes is the size limit for a page of the activity table (traffic counts and delivery
// history). Export finishes a table when a page has fewer than registryPage rows. If this limit
// could cut a page short, the rest of the table would be skipped, so it allows for registryPage
// rows of the maximum size.
const activityPageBytes = registryPage * activity.ValueBytesMax

var sqlReadClaims = statement("copy/read_claims")

// exportCursor holds an index into registryTables and the last primary key read from that table.
// The index len(registryTables) stands for the claims table.
type exportCursor struct {
	Table int
	N     int16 // the primary key's integer column: a registry.Kind, an audit entry's index, or a shard number
	Name  string
	ID    [16]byte
	Key   claim.Key
	Bytes []byte // an activity row's key; its tenant is in Key
}

func tableStart(table int) exportCursor { return exportCursor{Table: table, N: -1} }

func (c exportCursor) encode() []byte {
	b, _ := json.Marshal(c) //nolint:errchkjson // only numbers and strings
	return b
}

// registryTables lists the tables other than claims, in export order. Each has a query for one
// page, a function for that query's arguments, and a function that adds a row to the batch and
// advances the cursor.
var registryTables = []struct {
	sql  sqlText
	args func(exportCursor) []any
	read func(*row, *transfer.Batch, *exportCursor) error
}{
	{
		statement("copy/read_meta"),
		func(exportCursor) []any { return nil },
		func(r *row, b *transfer.Batch, _ *exportCursor) error {
			b.Revision = &registry.Applied{Revision: registry.Revision(r.int8()), At: r.time()}
			return r.end()
		},
	},
	{
		statement("copy/read_rows"),
		func(c exportCursor) []any { return []any{c.N, c.Name, int64(registryPage)} },
		func(r *row, b *transfer.Batch, c *exportCursor) error {
			stored, err := r.stored()
			b.Rows, c.N, c.Name = append(b.Rows, stored), int16(stored.Ref.Kind), stored.Ref.Name
			return err
		},
	},
	{
		statement("copy/read_audit"),
		func(c exportCursor) []any { return []any{c.ID, c.N, int64(registryPage)} },
		func(r *row, b *transfer.Batch, c *exportCursor) error {
			c.ID, c.N = r.uuid(), r.int2()
			b.Audit = append(b.Audit, transfer.AuditEntry{
				Change: c.ID, N: int(c.N), Tenant: claim.TenantID(r.int8()), Revision: registry.Revision(r.int8()), At: r.time(), Doc: r.bytes(),
			})
			return r.end()
		},
	},
	{
		statement("copy/read_seen"),
		func(c exportCursor) []any { return []any{c.Name, int64(registryPage)} },
		func(r *row, b *transfer.Batch, c *exportCursor) error {
			c.Name = r.text()
			b.KeyUses = append(b.KeyUses, transfer.KeyUse{Key: c.Name, At: r.time()})
			return r.end()
		},
	},
	{
		statement("copy/read_notes"),
		func(c exportCursor) []any { return []any{c.Name, int64(registryPage)} },
		func(r *row, b *transfer.Batch, c *exportCursor) error {
			note := r.note()
			b.Notes, c.Name = append(b.Notes, note), note.Name
			return r.end()
		},
	},
	{
		statement("copy/read_activity"),
		func(c exportCursor) []any {
			return []any{int64(c.Key.Tenant), append([]byte{}, c.Bytes...), int64(transfer.BatchItems), int64(activityPageBytes)}
		},
		func(r *row, b *transfer.Batch, c *exportCursor) error {
			c.Key.Tenant, c.Bytes = claim.TenantID(r.int8()), r.bytes()
			b.Activity = append(b.Activity, transfer.ActivityRow{Tenant: c.Key.Tenant, Key: string(c.Bytes), Value: r.bytes()})
			return r.end()
		},
	},
}

// Export implements transfer.Store, one page per transaction.
func (s CopyStore) Export(ctx context.Context, cursor []byte, visit func(*transfer.Batch) error) error {
	at := tableStart(0)
	if len(cursor) > 0 && (json.Unmarshal(cursor, &at) != nil || at.Table < 0 || at.Table > len(registryTables)) {
		return storage.ErrCursor
	}
	for at.Table < len(registryTables) {
		b, next, err := s.readRegistryPage(ctx, at)
		if err != nil {
			return err
		}
		if at = next; b.Len() < registryPage {
			at = tableStart(at.Table + 1)
		}
		if b.Len() == 0 {
			continue
		}
		b.Cursor = at.encode()
		if err := visit(b); err != nil {
			return err
		}
	}
	return s.exportRecords(ctx, at, visit)
}

func (s CopyStore) readRegistryPage(ctx context.Context, at exportCursor) (b *transfer.Batch, next exportCursor, err error) {
	if err := s.enter(ctx); err != nil {
		return nil, at, err
	}
	defer s.leave()
	table := registryTables[at.Table]
	err = s.exec(ctx, s.traffic, reads, func(*txn) []query {
		b, next = &transfer.Batch{}, at
		return []query{{sql: table.sql, args: table.args(at), row: func(r row) error { return table.read(&r, b, &next) }}}
	})
	return b, next, err
}

func (s CopyStore) exportRecords(ctx context.Context, at exportCursor, visit func(*transfer.Batch) error) error {
	for {
		page, outOfLine, err := s.readRecords(ctx, at)
		if err != nil || len(page) == 0 {
			return err
		}
		for len(page) > 0 {
			n := countFitting(page, outOfLine)
			// Copy the records, so that the page does not keep their loaded bodies in memory.
			b := &transfer.Batch{Records: append([]claim.Record(nil), page[:n]...)}
			if err := s.loadBodies(ctx, b.Records, outOfLine[:n]); err != nil {
				return err
			}
			at.N, at.Key = shardOf(&page[n-1].Key), page[n-1].Key
			b.Cursor, b.Fraction = at.encode(), float64(at.N)/shards
			if err := visit(b); err != nil {
				return err
			}
			page, outOfLine = page[n:], outOfLine[n:]
		}
	}
}

// countFitting returns how many of the records fill one batch.
func countFitting(records []claim.Record, outOfLine []int64) (n int) {
	for size := int64(0); n < len(records) && size < transfer.BatchBytes; n++ {
		if size += outOfLine[n] + int64(len(records[n].StepResults)); records[n].Completion != nil {
			size += int64(len(records[n].Completion.Body))
		}
	}
	return n
}

// readRecords returns a page of records, without the large result bodies that are stored in a
// separate table. outOfLine has the size of each record's omitted body, or 0.
func (s CopyStore) readRecords(ctx context.Context, at exportCursor) (page []claim.Record, outOfLine []int64, err error) {
	if err := s.enter(ctx); err != nil {
		return nil, nil, err
	}
	defer s.leave()
	args := []any{at.N, claimrow.Key(at.Key), int64(transfer.BatchItems)}
	err = s.exec(ctx, s.traffic, reads, func(*txn) []query {
		page, outOfLine = make([]claim.Record, 0, transfer.BatchItems), outOfLine[:0]
		return []query{{sql: sqlReadClaims, args: args, row: func(r row) error {
			shard := r.int2()
			page = append(page, claim.Record{Key: r.key()})
			rec := &page[len(page)-1]
			outOfLine = append(outOfLine, r.record(rec))
			r.bad = r.bad || shard != shardOf(&rec.Key) // the cursor recomputes the shard from the key, so they must agree
			return r.end()
		}}}
	})
	return page, outOfLine, err
}

func (s CopyStore) loadBodies(ctx context.Context, records []claim.Record, outOfLine []int64) error {
	return loadBodies(records, outOfLine, func(q query) error {
		if err := s.enter(ctx); err != nil {
			return err
		}
		defer s.leave()
		return s.exec(ctx, s.traffic, reads, func(*txn) []query { return []query{q} })
	})
}

// loadBodies adds the out-of-line bodies to records. It calls run only if there are any.
func loadBodies(records []claim.Record, outOfLine []int64, run func(query) error) error {
	var wanted []int
	for i := range records {
		if outOfLine[i] > 0 {
			wanted = append(wanted, i)
		}
	}
	if len(wanted) == 0 {
		return nil
	}
	k := sortKeys(len(wanted), func(j int) *claim.Key { return &records[wanted[j]].Key })
	bodies := newBodyReader(k, slices.Sorted(slices.Values(k.order)), func(j int) (*claim.Record, int64) { return &records[wanted[j]], outOfLine[wanted[j]] })
	if err := run(bodies.query()); err != nil {
		return err
	}
	for j, i := range wanted {
		if r := &records[i]; !bodies.attach(j) {
			return fmt.Errorf("%w: the result of tenant %d, consumer %s, event %q is missing", storage.ErrDamaged, r.Key.Tenant, r.Key.Consumer, r.Key.EventID)
		}
	}
	return nil
}
