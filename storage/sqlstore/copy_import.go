package sqlstore

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/internal/claimrow"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/transfer"
)

var (
	sqlWriteClaims   = statement("copy/write_claims")
	sqlWriteResults  = statement("copy/write_results")
	sqlWriteMeta     = statement("copy/write_meta")
	sqlWriteRow      = statement("copy/write_row")
	sqlWriteAudit    = statement("copy/write_audit")
	sqlWriteSeen     = statement("copy/write_seen")
	sqlWriteNote     = statement("copy/write_note")
	sqlWriteActivity = statement("copy/write_activity")
)

// Import implements transfer.Store. In one transaction, it writes a batch of rows for `warifu store
// copy` and updates the copy's saved progress.
func (s CopyStore) Import(ctx context.Context, b *transfer.Batch, was, next []byte) error {
	return s.swapMark(ctx, was, next, func(ctx context.Context, tx pgx.Tx) error {
		if inserts := registryInserts(b); len(inserts) > 0 {
			if err := s.send(ctx, tx, inserts); err != nil {
				return err
			}
		}
		return s.writeRecords(ctx, tx, b.Records, true)
	})
}

func registryInserts(b *transfer.Batch) (all []query) {
	insert := func(sql sqlText, args ...any) { all = append(all, query{sql: sql, args: args}) }
	notNull := func(doc []byte) []byte { return append([]byte{}, doc...) }
	if r := b.Revision; r != nil {
		insert(sqlWriteMeta, int64(r.Revision), timestamp(r.At))
	}
	var written []registry.Next
	for _, r := range b.Rows {
		written = append(written, registry.Next{Stored: r})
		insert(sqlWriteRow, int16(r.Ref.Kind), r.Ref.Name, int64(r.Tenant), r.Version, int64(r.Revision), [16]byte(r.Change),
			timestamp(r.Created), timestamp(r.Updated), r.Deleted, r.State, r.Label, notNull(r.Doc))
	}
	for _, a := range b.Audit {
		insert(sqlWriteAudit, [16]byte(a.Change), int16(a.N), int64(a.Tenant), int64(a.Revision), timestamp(a.At), notNull(a.Doc))
	}
	for _, u := range b.KeyUses {
		insert(sqlWriteSeen, u.Key, timestamp(u.At))
	}
	for _, n := range b.Notes {
		insert(sqlWriteNote, n.Name, notNull(n.Doc), timestamp(n.Until))
	}
	if len(b.Activity) > 0 {
		var tenants int8s
		var keys, values byteas
		for _, row := range b.Activity {
			tenants, keys, values = append(tenants, int64(row.Tenant)), append(keys, []byte(row.Key)), append(values, row.Value)
		}
		insert(sqlWriteActivity, tenants, keys, values)
	}
	return append(all, basisWrites(written)...)
}

// writeRecords inserts whole records. With stream, it uses COPY on PostgreSQL.
func (s *Store) writeRecords(ctx context.Context, tx pgx.Tx, records []claim.Record, stream bool) (err error) {
	if len(records) == 0 {
		return nil
	}
	k := sortKeys(len(records), func(i int) *claim.Key { return &records[i].Key })
	rows := column(k.order, func(i int) *claim.Record { return &records[i] })
	var cs completionArrays
	for pos, r := range rows {
		if cs.add(pos, r.Completion); r.Completion == nil {
			cs.inline[pos] = r.StepResults
		}
	}
	progress := byteas(column(rows, func(r *claim.Record) []byte { return r.Progress }))
	steps := byteas(column(rows, func(r *claim.Record) []byte { return r.Steps }))
	columns := append(recordColumns(k, rows), cs.outcome, cs.info, cs.inline, progress, int2s(column(rows, storedStepState)), steps)
	switch {
	case s.dialect == Postgres && stream:
		_, err = tx.Conn().PgConn().CopyFrom(ctx, bytes.NewReader(binaryRows(len(records), columns)), sqlWriteClaims.postgres)
		if err == nil && s.cfg.Coverage != nil { // pgx does not trace this call
			s.cfg.Coverage.ran.Store(sqlWriteClaims.postgres, true)
		}
	case s.dialect == Postgres:
		err = s.send(ctx, tx, []query{{sql: sqlText{postgres: sqlWriteClaims.cockroach}, args: columns}})
	default:
		err = s.send(ctx, tx, append(dropGaps(records), query{sql: sqlWriteClaims, args: columns}))
	}
	if err != nil || len(cs.positions) == 0 {
		return err
	}
	var fences int8s
	for _, pos := range cs.positions {
		fences = append(fences, int64(records[k.order[pos]].Fence))
	}
	return s.send(ctx, tx, []query{{sql: sqlWriteResults, args: append(k.subset(cs.positions).columns(), fences, cs.bodies)}})
}

// recordColumns returns one array per column of claim_records, in the order that sqlWriteClaims
// expects. The caller appends the completion's columns.
func recordColumns(k *keyArrays, rows []*claim.Record) []any {
	type rec = claim.Record
	numbers := func(field func(*rec) int64) int8s { return column(rows, field) }
	times := func(field func(*rec) claim.Time) timestamps { return column(rows, field) }
	// These two omit a usual value only from a completed record, as complete.sql does.
	compactTimes := func(field func(*rec) (v, usual claim.Time)) timestamps {
		return times(func(r *rec) claim.Time {
			if v, usual := field(r); v != usual || r.State != claim.Completed {
				return v
			}
			return claim.Never
		})
	}
	compactDurations := func(field func(*claim.Policy) (v, usual time.Duration)) intervals {
		return column(rows, func(r *rec) time.Duration {
			if v, usual := field(&r.Policy); v != usual || r.State != claim.Completed {
				return v
			}
			return nullInt8
		})
	}
	return []any{
		k.shard, k.key, k.shard,
		numbers(func(r *rec) int64 {
			if r.State != claim.InProgress {
				return nullInt8
			}
			return int64(r.Key.Tenant)
		}),
		bools(column(rows, (*rec).EndsInDoubt)),
		numbers(func(r *rec) int64 {
			if r.State != claim.Completed {
				return r.Version
			}
			return nullIf(r.Version, usualVersion)
		}),
		int2s(column(rows, func(r *rec) int16 { return int16(r.State) })),
		int2s(column(rows, func(r *rec) int16 { return cmp.Or(int16(codec.Takeover(r)), nullInt2) })),
		numbers(func(r *rec) int64 { return nullIf(int64(r.Attempt), 1) }),
		uuids(column(rows, func(r *rec) [16]byte { return r.AttemptID })),
		numbers(func(r *rec) int64 { return int64(r.Fence) }),
		encodeEach(len(rows), func(buf []byte, i int) []byte { return claimrow.AppendDigests(buf, rows[i].Digests) }),
		times(func(r *rec) claim.Time { return optionalTime(r.EventTime) }),
		compactTimes(func(r *rec) (v, usual claim.Time) { return r.ClaimedAt, claim.Time(r.Fence) }),
		times(func(r *rec) claim.Time {
			if r.GrantedAt == r.ClaimedAt {
				return claim.Never
			}
			return r.GrantedAt
		}),
		times(func(r *rec) claim.Time { return r.LeaseUntil }),
		compactTimes(func(r *rec) (v, usual claim.Time) { return r.HoldUntil, r.ClaimedAt.Add(r.Policy.HoldMax) }),
		times(func(r *rec) claim.Time { return r.ExpiresAt }),
		times(func(r *rec) claim.Time { return optionalTime(r.EndedAt) }),
		bools(column(rows, (*rec).Held)),
		numbers(func(r *rec) int64 { return attemptsMax(&r.Policy) }),
		compactDurations(func(p *claim.Policy) (v, usual time.Duration) { return p.Window, usualWindow }),
		compactDurations(func(p *claim.Policy) (v, usual time.Duration) { return p.Retention, 2 * p.Window }),
		compactDurations(func(p *claim.Policy) (v, usual time.Duration) { return p.HoldMax, usualHoldMax }),
		numbers(func(r *rec) int64 { return resultBytesMax(&r.Policy) }),
		byteas(column(rows, func(r *rec) []byte { return r.History })),
	}
}

// copyHeader starts PostgreSQL's binary COPY format: the signature, no flags and no header
// extension.
const copyHeader = "PGCOPY\n\xff\r\n\x00" + "\x00\x00\x00\x00" + "\x00\x00\x00\x00"

// binaryRows converts column arrays of n elements each into n rows of binary COPY data. It reuses
// the arrays' binary encoding, because COPY fields and array elements are both a length followed by
// that many bytes.
func binaryRows(n int, arrays []any) []byte {
	be := binary.BigEndian
	columns, size := make([][]byte, len(arrays)), len(copyHeader)+2*n+2
	for i, a := range arrays {
		columns[i] = a.(array).appendTo(nil)[arrayHead:]
		size += len(columns[i])
	}
	out := append(make([]byte, 0, size), copyHeader...)
	for range n {
		out = be.AppendUint16(out, uint16(len(columns)))
		for i, rest := range columns {
			end := sizeLen
			if length := be.Uint32(rest); length != null {
				end += int(length)
			}
			out, columns[i] = append(out, rest[:end]...), rest[end:]
		}
	}
	return append(out, 0xff, 0xff) // the trailer
}
