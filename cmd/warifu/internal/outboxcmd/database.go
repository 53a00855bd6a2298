package outboxcmd

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"
	_ "modernc.org/sqlite" // the driver for sqlite:PATH

	"github.com/warifu/warifu/cmd/internal/appdb"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// timeout bounds connecting, and each statement.
const timeout = 30 * time.Second

// session holds the shared flags of the `warifu outbox` commands, and the outbox they select.
type session struct {
	url, urlFile, table, topic string
	out                        output.Flag

	box *outbox.Outbox
	db  sqltx.Tx
}

// bind adds the shared flags to cmd, and makes cmd open the database and then run the callback.
func (s *session) bind(cmd *cobra.Command, run func(ctx context.Context, args []string) error) *cobra.Command {
	cmd.Flags().StringVar(&s.url, "database", "", "`URL` of the application's database: postgres://..., cockroach://... or sqlite:PATH")
	cmd.Flags().StringVar(&s.urlFile, "database-file", "", "`file` with that URL, which keeps a password off the command line")
	cmd.Flags().StringVar(&s.table, "table", outbox.DefaultTable, "table name, optionally with a schema")
	cmd.Flags().StringVar(&s.topic, "topic", "", "select the parked events of this topic")
	cmd.MarkFlagsOneRequired("database", "database-file")
	cmd.MarkFlagsMutuallyExclusive("database", "database-file")
	s.out.Bind(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := s.out.Validate(); err != nil {
			return err
		}
		closeDB, err := s.open(cmd.Context())
		if err != nil {
			return err
		}
		defer closeDB() //nolint:errcheck // every statement has been committed
		return run(cmd.Context(), args)
	}
	return cmd
}

func (s *session) open(ctx context.Context) (closeDB func() error, err error) {
	if s.urlFile != "" {
		if s.url, err = system.ReadSecretFile(s.urlFile); err != nil {
			return nil, exit.Usagef("--database-file: %v", err)
		}
	}
	if s.box, err = outbox.New(outbox.Config{Table: appdb.Table(s.url, s.table)}); err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	if path, ok := strings.CutPrefix(s.url, "sqlite:"); ok {
		return s.openSQLite(strings.TrimPrefix(path, "//"))
	}
	return s.openPostgres(ctx)
}

func (s *session) openPostgres(ctx context.Context) (closeDB func() error, _ error) {
	cfg, err := appdb.ParseURL(s.url)
	if errors.Is(err, appdb.ErrScheme) {
		return nil, exit.Usagef("the database URL must start with postgres://, cockroach:// or sqlite:")
	} else if err != nil {
		return nil, exit.Usagef("database: %v", err)
	}
	callCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(callCtx, cfg.ConnConfig)
	if err != nil {
		return nil, exit.With(exit.Unavailable, err)
	}
	s.db = sqltx.Postgres(conn)
	return func() error { return conn.Close(ctx) }, nil
}

func (s *session) openSQLite(path string) (closeDB func() error, _ error) {
	if _, err := os.Stat(path); err != nil {
		return nil, exit.Usagef("open the SQLite database: %v", err)
	}
	db, err := sql.Open("sqlite", fmt.Sprintf("file:%s?mode=rw&_pragma=busy_timeout(%d)", url.PathEscape(path), timeout.Milliseconds()))
	if err != nil {
		return nil, fmt.Errorf("open the SQLite database: %w", err)
	}
	s.db = sqltx.SQLite(db)
	return db.Close, nil
}
