package sqlstore

import (
	"cmp"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/warifu/warifu/internal/claimshard"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
	"github.com/warifu/warifu/storage/storetime"
)

const (
	shards = claimshard.Count
	// inlineMax is the size of the largest result body that is stored in its record's row. Larger
	// ones are stored out of line, in the claim_results table.
	inlineMax = 4 << 10
)

func shardOf(k *claim.Key) int16 { return claimshard.Of(k) }

// keyArrays holds a batch's keys as array parameters. They are sorted by primary key, so that all
// statements lock rows in the same order. An item is an index into the caller's batch, and a
// position is an index into the sorted arrays.
type keyArrays struct {
	order    []int // maps a position to its item
	position int2s
	shard    int2s
	tenant   int8s
	consumer texts
	event    texts
}

func sortKeys(count int, key func(int) *claim.Key) *keyArrays {
	k := &keyArrays{order: make([]int, count)}
	byItem := make([]int16, count)
	for i := range count {
		k.order[i], byItem[i] = i, shardOf(key(i))
	}
	slices.SortFunc(k.order, func(a, b int) int {
		x, y := key(a), key(b)
		return cmp.Or(cmp.Compare(byItem[a], byItem[b]), cmp.Compare(x.Tenant, y.Tenant),
			cmp.Compare(x.Consumer, y.Consumer), cmp.Compare(x.EventID, y.EventID))
	})
	k.position, k.shard, k.tenant = make(int2s, count), make(int2s, count), make(int8s, count)
	k.consumer, k.event = make(texts, count), make(texts, count)
	for pos, i := range k.order {
		id := key(i)
		k.position[pos], k.shard[pos], k.tenant[pos] = int16(pos), byItem[i], int64(id.Tenant)
		k.consumer[pos], k.event[pos] = id.Consumer, id.EventID
	}
	return k
}

func (k *keyArrays) subset(positions []int) *keyArrays {
	if len(positions) == len(k.position) && slices.IsSorted(positions) {
		return k
	}
	out := &keyArrays{order: k.order}
	for _, p := range positions {
		out.position, out.shard, out.tenant = append(out.position, k.position[p]), append(out.shard, k.shard[p]), append(out.tenant, k.tenant[p])
		out.consumer, out.event = append(out.consumer, k.consumer[p]), append(out.event, k.event[p])
	}
	return out
}

// item returns the item for a position that the database returned.
func (k *keyArrays) item(n int16) (int, error) {
	if n < 0 || int(n) >= len(k.order) {
		return 0, errRow
	}
	return k.order[n], nil
}

func (k *keyArrays) args() []any { return []any{k.position, k.shard, k.tenant, k.consumer, k.event} }

func (k *keyArrays) columns() []any { return []any{k.shard, k.tenant, k.consumer, k.event} }

// scalars replaces each one-element array with its element. It is for batches of one item, whose
// SQL statements (named *_one) take scalars.
func scalars(args []any) []any {
	for i, arg := range args {
		switch a := arg.(type) {
		case int2s:
			args[i] = a[0]
		case int8s:
			args[i] = a[0]
		case texts:
			args[i] = a[0]
		case byteas:
			args[i] = a[0]
		case uuids:
			args[i] = pgtype.UUID{Bytes: a[0], Valid: true}
		case timestamps:
			if args[i] = nil; len(a) > 0 && a[0] != claim.Never {
				args[i] = timestamp(a[0])
			}
		}
	}
	return args
}

// clockArgs prepends the two parameters that guard a statement against jumps of the database's
// clock. Store time is never less than $1. $2 is the time that this server expects the clock to
// show. If the clock is far from it, the statement uses $2 instead.
func clockArgs(b storetime.Bounds, args ...any) []any {
	return append([]any{nullableTimestamp(b.Low), nullableTimestamp(b.Expected)}, args...)
}

// nullableTimestamp converts 0 and Never to NULL.
func nullableTimestamp(t claim.Time) pgtype.Timestamptz {
	if t == 0 || t == claim.Never {
		return pgtype.Timestamptz{}
	}
	return pgtype.Timestamptz{Time: t.Std(), Valid: true}
}

// timestamp is never NULL: 0 becomes the Unix epoch.
func timestamp(t claim.Time) pgtype.Timestamptz {
	return pgtype.Timestamptz{Time: t.Std(), Valid: true}
}

// completionArrays holds completions as array parameters.
type completionArrays struct {
	outcome, omitted      int2s
	contentType           texts
	metadata, sum, inline byteas
	outOfLine             int8s

	// These list only the bodies that are stored out of line.
	positions    []int
	sums, bodies byteas
}

// add appends c, which may be nil, for the key at pos.
func (cs *completionArrays) add(pos int, c *claim.Completion) {
	if c == nil {
		c = &emptyCompletion
	}
	cs.outcome, cs.omitted = append(cs.outcome, int16(c.Outcome)), append(cs.omitted, int16(c.Omitted))
	cs.contentType = append(cs.contentType, c.ContentType)
	var metadata, sum, inline []byte
	outOfLine := int64(0)
	if c.Outcome != claim.NoOutcome {
		metadata, sum, inline = codec.AppendMetadata(nil, c.Metadata), c.Sum[:], c.Body
	}
	if len(inline) > inlineMax {
		outOfLine = int64(len(inline))
		cs.positions, cs.sums, cs.bodies = append(cs.positions, pos), append(cs.sums, sum), append(cs.bodies, inline)
		inline = nil
	}
	cs.metadata, cs.sum, cs.inline = append(cs.metadata, metadata), append(cs.sum, sum), append(cs.inline, inline)
	cs.outOfLine = append(cs.outOfLine, outOfLine)
}

var emptyCompletion claim.Completion

func (cs *completionArrays) args() []any {
	return []any{cs.outcome, cs.omitted, cs.contentType, cs.metadata, cs.sum, cs.inline, cs.outOfLine}
}

// putBodies returns the statement that stores the out-of-line bodies, if there are any.
func (cs *completionArrays) putBodies(k *keyArrays, b storetime.Bounds) []query {
	if len(cs.positions) == 0 {
		return nil
	}
	return []query{{sql: sqlBodyPut, args: append(clockArgs(b, k.subset(cs.positions).args()...), cs.sums, cs.bodies)}}
}

// requestArrays holds claim requests as array parameters.
type requestArrays struct {
	attempt                           uuids
	digests                           byteas
	eventTime, insertBefore           timestamps
	lease, window, retention, holdMax intervals
	hold                              bools
	attemptsMax, resultBytesMax       int8s
}

func (rs *requestArrays) add(r *claim.Request) {
	rs.attempt = append(rs.attempt, r.Attempt)
	rs.digests = append(rs.digests, digestBytes(r.Digests))
	rs.eventTime, rs.insertBefore = append(rs.eventTime, optionalTime(r.EventTime)), append(rs.insertBefore, r.InsertBefore)
	rs.lease, rs.window = append(rs.lease, r.Lease), append(rs.window, r.Policy.Window)
	rs.retention, rs.holdMax = append(rs.retention, r.Policy.Retention), append(rs.holdMax, r.Policy.HoldMax)
	rs.hold = append(rs.hold, r.Policy.Hold)
	rs.attemptsMax = append(rs.attemptsMax, int64(r.Policy.AttemptsMax))
	rs.resultBytesMax = append(rs.resultBytesMax, int64(r.Policy.ResultBytesMax))
}

func (rs *requestArrays) args() []any {
	return []any{
		rs.attempt, rs.digests, rs.eventTime, rs.insertBefore, rs.lease, rs.hold, rs.attemptsMax,
		rs.window, rs.retention, rs.holdMax, rs.resultBytesMax,
	}
}

// optionalTime converts 0 to Never, which an array encodes as NULL.
func optionalTime(t claim.Time) claim.Time {
	if t == 0 {
		return claim.Never
	}
	return t
}

// digestBytes encodes ds. It never returns nil, which would be stored as NULL.
func digestBytes(ds []claim.Digest) []byte {
	if len(ds) == 0 {
		return []byte{}
	}
	return codec.AppendDigests(nil, ds)
}
