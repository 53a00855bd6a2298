package sqltx

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net"
	"reflect"
	"time"
)

// cancelTimeout bounds a PostgreSQL cancel request.
const cancelTimeout = 2 * time.Second

// BeginRevocable is like [DB.Begin], but also returns a function that takes the transaction away
// from a goroutine that may still be using it through tx.Native. That function, revoke, closes the
// connection. This rolls back the transaction, fails its later statements, and frees the
// connection's slot in the pool.
//
// Call revoke at most once, after ctx is done, and let it return before you call Rollback. Package
// inbox lists the limits of each driver under "Hung handlers".
func (db DB[T]) BeginRevocable(ctx context.Context) (tx Begun[T], revoke func(), err error) {
	begin := db.begin
	if db.beginPinned != nil {
		begin = db.beginPinned
	}
	tx, err = begin(ctx)
	return tx, func() { tx.revoke(context.WithoutCancel(ctx)) }, err
}

// withRelease returns a copy of b that calls the given function after each commit or rollback.
func (b Begun[T]) withRelease(release func()) Begun[T] {
	then := func(end func(context.Context) error) func(context.Context) error {
		return func(ctx context.Context) error {
			defer release()
			return end(ctx)
		}
	}
	b.commit, b.rollback = then(b.commit), then(b.rollback)
	return b
}

// disconnect closes a *pgconn.PgConn, using only methods that are safe during a statement. It
// cancels the statement first, because PostgreSQL does not notice a closed socket until the
// statement ends.
func disconnect(ctx context.Context, driverConn any) {
	if c, ok := driverConn.(interface {
		CancelRequest(ctx context.Context) error
		Conn() net.Conn
	}); ok {
		ctx, cancel := context.WithTimeout(ctx, cancelTimeout)
		defer cancel()
		_ = c.CancelRequest(ctx) // even if this fails, closing the socket prevents a commit
		_ = c.Conn().Close()
	}
}

// pooledConn has the shape of a *pgxpool.Conn.
type pooledConn[T any] interface {
	Begin(ctx context.Context) (T, error)
	Release()
}

// pinPgx returns a function that acquires a connection from the pool and begins a transaction on
// it. Revoking needs the acquired connection, because its Hijack method is the only way to free a
// pool slot without a data race.
//
// pinPgx returns nil unless pool is exactly a *pgxpool.Pool. A type that wraps a pool may set up
// the transaction in its own Begin method, which must not be bypassed.
func pinPgx[T any](pool any, wrap func(T, error) (Begun[T], error)) func(context.Context) (Begun[T], error) {
	if t := reflect.TypeOf(pool); t == nil || t.Kind() != reflect.Pointer ||
		t.Elem().PkgPath() != "github.com/jackc/pgx/v5/pgxpool" || t.Elem().Name() != "Pool" {
		return nil
	}
	acquire := reflect.ValueOf(pool).MethodByName("Acquire")
	return func(ctx context.Context) (Begun[T], error) {
		out := acquire.Call([]reflect.Value{reflect.ValueOf(ctx)})
		if err, failed := out[1].Interface().(error); failed {
			return Begun[T]{}, err
		}
		conn, _ := out[0].Interface().(pooledConn[T]) // the pool's type was checked
		begun, err := wrap(conn.Begin(ctx))
		if err != nil {
			conn.Release()
			return Begun[T]{}, err
		}
		begun.revoke = func(ctx context.Context) {
			disconnect(ctx, pgConn(conn))
			callGetter(out[0].MethodByName("Hijack")) // Release then does nothing
		}
		return begun.withRelease(conn.Release), nil
	}
}

// pinSQL begins a transaction on a reserved connection, so that revoke can reach the driver's
// connection and interrupt a running statement. On its own, database/sql rolls back when ctx is
// done, but only after that statement has finished.
func pinSQL(ctx context.Context, db *sql.DB, opts *sql.TxOptions) (Begun[*sql.Tx], error) {
	conn, err := db.Conn(ctx)
	if err != nil {
		return Begun[*sql.Tx]{}, cmp.Or(ctx.Err(), err)
	}
	var driverConn any
	_ = conn.Raw(func(inner any) error { // fails only on a closed connection
		driverConn = pgConn(inner)
		return nil
	})
	release := func() { _ = conn.Close() }
	begun, err := beginSQL(ctx, conn.BeginTx, opts)
	if err != nil {
		release()
		if errors.Is(err, driver.ErrBadConn) { // unlike conn.BeginTx, db.BeginTx retries on a new connection
			return beginSQL(ctx, db.BeginTx, opts)
		}
		return Begun[*sql.Tx]{}, err
	}
	begun.revoke = func(ctx context.Context) {
		disconnect(ctx, driverConn)
		release()
	}
	return begun.withRelease(release), nil
}

// revoke rolls back before it closes the connection, because closing waits for open rows. It first
// makes the connection read-only, so that a write after the rollback cannot autocommit.
func (t *sqliteTx) revoke(ctx context.Context) {
	t.done = true
	_ = t.conn.Raw(func(inner any) error {
		if c, ok := inner.(driver.ExecerContext); ok {
			if _, err := c.ExecContext(ctx, "PRAGMA query_only = ON", nil); err == nil {
				_, _ = c.ExecContext(ctx, "ROLLBACK", nil)
			}
		}
		return driver.ErrBadConn // closes the connection
	})
}
