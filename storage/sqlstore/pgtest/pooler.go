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
)

// Pooler is a PgBouncer in transaction mode in front of a Server.
type Pooler struct {
	dir      string
	port     int
	upstream string // the first server's address
	settings []string
	cmd      *exec.Cmd
	control  io.WriteCloser
}

// poolerScript reloads PgBouncer on each input line and stops it when the input
// closes, which also happens when this process is killed.
const poolerScript = `"$1" pgbouncer.ini >log 2>&1 & while read -r _; do kill -HUP $!; done; kill -KILL $!; wait`

// Round robin sends consecutive transactions of one client to different
// backends, which exposes any reliance on session state.
const poolerConfig = `[databases]
* = host=127.0.0.1 port=%d user=%s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = any
pool_mode = transaction
max_client_conn = 500
server_round_robin = 1
server_login_retry = 1
%s
`

// NewPooler starts PgBouncer for all databases of s. settings are extra lines of
// its [pgbouncer] section. The caller closes it.
func (s *Server) NewPooler(ctx context.Context, settings ...string) (*Pooler, error) {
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
	if p.dir, err = makeFolder(s.folder, s.account); err != nil { // removed with the server
		return nil, err
	}
	if err := p.configure(s); err != nil {
		return nil, err
	}
	p.cmd = s.account.command(context.WithoutCancel(ctx), p.dir, "/bin/sh", "-c", poolerScript, "pooler", program)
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
func (p *Pooler) Redirect(to *Server) error {
	if err := p.configure(to); err != nil {
		return err
	}
	_, err := io.WriteString(p.control, "\n")
	return err
}

// Close stops PgBouncer and waits for it.
func (p *Pooler) Close() error { return errors.Join(p.control.Close(), p.cmd.Wait()) }
