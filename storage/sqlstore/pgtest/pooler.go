package pgtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Pooler is a PgBouncer in transaction mode in front of a Server.
type Pooler struct {
	dir      string
	port     int
	upstream string // address of the Server that created the pooler
	console  string // the URL of PgBouncer's admin console
	settings []string
	cmd      *exec.Cmd
	control  io.WriteCloser
}

// poolerScript restarts PgBouncer as a service manager would: versions 1.18 to 1.20 can exit if the
// database crashes during a cancel request. The script kills its process group when its standard
// input closes, so PgBouncer cannot outlive the test process.
const poolerScript = `for _ in 1 2 3 4 5; do "$1" pgbouncer.ini; done 2>log & read -r _; kill -KILL 0`

// poolerConfig is the template of pgbouncer.ini. server_round_robin sends consecutive transactions
// of one client to different backends, which exposes any reliance on session state.
const poolerConfig = `[databases]
* = host=127.0.0.1 port=%[1]d user=%[2]s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %[3]d
unix_socket_dir =
auth_type = any
admin_users = %[2]s
pool_mode = transaction
max_client_conn = 500
server_round_robin = 1
server_login_retry = 1
%[4]s
`

// NewPooler starts PgBouncer for all databases of s. The settings are extra lines for the
// [pgbouncer] section of its configuration. The caller must close the Pooler.
func (s *Server) NewPooler(ctx context.Context, settings ...string) (*Pooler, error) {
	if s.external != nil {
		return nil, fmt.Errorf("new pooler: %w", ErrAttached)
	}
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/pgbouncer")
	}
	if err != nil {
		return nil, errors.New("no PgBouncer: run .ci/install pgbouncer, or install the Debian package pgbouncer")
	}
	p := &Pooler{upstream: s.Addr(), settings: settings}
	if p.port, err = freePort(ctx); err != nil {
		return nil, err
	}
	p.console = p.URL(s.url("pgbouncer", nil))
	if p.dir, err = makeDir(s.dir, s.account); err != nil { // removed with the server
		return nil, err
	}
	if err := p.configure(s); err != nil {
		return nil, err
	}
	p.cmd = s.account.command(context.WithoutCancel(ctx), p.dir, "/bin/sh", "-c", poolerScript, "pooler", program)
	p.cmd.Stdout = io.Discard // creates a pipe that PgBouncer inherits, so that Wait also waits for PgBouncer
	if p.control, err = p.cmd.StdinPipe(); err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start PgBouncer: %w", err)
	}
	if err := await(ctx, p.URL(s.URL()), "true"); err != nil {
		log, readErr := os.ReadFile(filepath.Join(p.dir, "log"))
		return nil, fmt.Errorf("start PgBouncer: %w; its log ends with:\n%s", errors.Join(err, readErr, p.Close()), lastLines(log))
	}
	return p, nil
}

func (p *Pooler) configure(to *Server) error {
	path := filepath.Join(p.dir, "pgbouncer.ini")
	text := fmt.Appendf(nil, poolerConfig, to.port, role, p.port, strings.Join(p.settings, "\n"))
	return os.WriteFile(path, text, 0o644) //nolint:gosec // G306: no secrets, and PgBouncer may run as another user
}

// URL rewrites a URL of the server that started p to go through p.
func (p *Pooler) URL(direct string) string {
	return strings.Replace(direct, p.upstream, fmt.Sprint("127.0.0.1:", p.port), 1)
}

// Redirect points p at another server. Client connections stay open.
func (p *Pooler) Redirect(ctx context.Context, to *Server) error {
	if err := p.configure(to); err != nil {
		return err
	}
	// Retry, because PgBouncer may be restarting.
	return retryOn(ctx, p.console, "PgBouncer to reload", func(ctx context.Context, conn *pgx.Conn) error {
		return conn.PgConn().Exec(ctx, "RELOAD").Close()
	})
}

// Close stops PgBouncer and waits for it.
func (p *Pooler) Close() error {
	err := p.control.Close()
	_ = p.cmd.Wait() // the script ends by killing itself
	return err
}
